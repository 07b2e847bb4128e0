"""Run the shell command argv[1] while sending ten HEAD requests per second to each following URL.

Prints the number of responses by status or error, as JSON. No request waits for another, or is retried.
Gitea can exit in the middle of a response body, which no proxy can repair, so the requests ask for none.
"""

from __future__ import annotations

import json
import ssl
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from urllib.request import Request, urlopen

CONTEXT = ssl.create_default_context()


def get(url: str) -> str:
    try:
        with urlopen(Request(url, method="HEAD"), timeout=60, context=CONTEXT) as response:
            return str(response.status)
    except OSError as error:
        return f"{url}: {error}"


if __name__ == "__main__":
    began, requests = time.monotonic(), []
    with ThreadPoolExecutor(900) as pool, subprocess.Popen(["sh", "-c", sys.argv[1]]) as command:
        for tick in range(3000):
            time.sleep(max(0, began + tick / 10 - time.monotonic()))
            requests += [pool.submit(get, url) for url in sys.argv[2:]]
            if command.poll() is not None:
                break
    print(json.dumps(Counter(each.result() for each in requests)))
