"""Sign in to Gitea as `admin` with Chromium, and print the account page.

Takes the URL as an argument and the password on standard input. Runs on Debian's Python, and trusts the
authorities in ~/.pki/nssdb.
"""

import sys

from selenium import webdriver

options = webdriver.ChromeOptions()
for each in ("--headless", "--no-sandbox", "--disable-gpu", "--disable-background-networking"):
    options.add_argument(each)
with webdriver.Chrome(options=options, service=webdriver.chrome.service.Service("chromedriver")) as browser:
    browser.implicitly_wait(30)
    browser.get(f"{sys.argv[1]}/user/login")
    browser.find_element("name", "user_name").send_keys("admin")
    browser.find_element("name", "password").send_keys(sys.stdin.read(), "\n")
    browser.find_element("css selector", ".dashboard")
    browser.get(f"{sys.argv[1]}/user/settings/account")
    print(browser.find_element("tag name", "body").text)
