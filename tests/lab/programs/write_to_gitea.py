"""Upload attachments, each a row and a file, and print the time, URL and content of each acknowledged one.

Usage: write_to_gitea.py URL_OF_ISSUE. curl reads the login from ~/.netrc.
"""

import json
import subprocess
import sys
import time

UPLOAD = ["curl", "-fsn", "--max-time", "5", "-F", "attachment=@-;filename=a.txt", f"{sys.argv[1]}/assets"]

while True:
    content = str(time.time_ns())
    done = subprocess.run(UPLOAD, input=content, capture_output=True, text=True, check=False)
    if done.returncode == 0 and done.stdout:
        print(time.monotonic(), json.loads(done.stdout)["browser_download_url"], content, flush=True)
    time.sleep(0.5)
