"""Read a JSON object of labels and [address, port] pairs, and print the labels that accept a connection."""

import json
import socket
import sys
from concurrent.futures import ThreadPoolExecutor


def connects(address: str, port: int) -> bool:
    try:
        socket.create_connection((address, port), timeout=5).close()
    except OSError:
        return False
    return True


if __name__ == "__main__":
    targets = json.load(sys.stdin)
    with ThreadPoolExecutor(len(targets)) as pool:
        attempts = {label: pool.submit(connects, *target) for label, target in targets.items()}
    print(json.dumps([label for label, attempt in attempts.items() if attempt.result()]))
