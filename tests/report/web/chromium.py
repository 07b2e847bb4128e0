"""Control Chromium from Debian's Python, which has Selenium.

Each input line is a JSON list of a WebDriver method and its arguments. Each output line is the result.
"""

import json
import sys

from selenium import webdriver

options = webdriver.ChromeOptions()
for each in ("--headless", "--no-sandbox", "--disable-gpu", "--disable-background-networking"):
    options.add_argument(each)
options.add_argument("--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1")
options.set_capability("goog:loggingPrefs", {"browser": "ALL", "performance": "ALL"})
with webdriver.Chrome(options=options, service=webdriver.chrome.service.Service("chromedriver")) as browser:
    for method, *arguments in map(json.loads, sys.stdin):
        print(json.dumps(getattr(browser, method)(*arguments)), flush=True)
