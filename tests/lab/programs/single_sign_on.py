"""Sign in once with Chromium, visit each URL, and print each final page's URL, status and text as JSON.

Takes the user name and the URLs as arguments, and the password on standard input. The first URL must lead to
the provider. Runs on Debian's Python, and trusts the authorities in ~/.pki/nssdb.
"""

import json
import sys

from selenium import webdriver
from selenium.webdriver.support.wait import WebDriverWait

PAGE = """return {
    url: location.href,
    status: performance.getEntriesByType("navigation")[0].responseStatus,
    text: document.body.textContent,
    visible: document.body.innerText,
}"""

user, first, *others = sys.argv[1:]
options = webdriver.ChromeOptions()
for each in ("--headless", "--no-sandbox", "--disable-gpu", "--disable-background-networking"):
    options.add_argument(each)
with webdriver.Chrome(options=options, service=webdriver.chrome.service.Service("chromedriver")) as browser:
    browser.get(first)
    form = browser.current_url
    browser.find_element("name", "user_name").send_keys(user)
    browser.find_element("name", "password").send_keys(sys.stdin.read(), "\n")
    WebDriverWait(browser, 60).until(lambda _: browser.current_url != form)
    pages = [browser.execute_script(PAGE)]
    for url in others:
        browser.get(url)
        pages.append(browser.execute_script(PAGE))
print(json.dumps(pages))
