# SPDX-License-Identifier: MIT
# Fixtures and helpers of test_pages.py that other tests use, too.

import os

from harness.usage import eventually


class Page:
    """A page in the browser, as a user sees it."""

    def __init__(self, browser):
        from selenium.webdriver.common.by import By

        self.browser = browser
        self.css = By.CSS_SELECTOR

    def find(self, selector, text=""):
        """The first visible element that has the text."""
        script = """return [...document.querySelectorAll(arguments[0])].find(
            (one) => one.checkVisibility({visibilityProperty: true}) && one.innerText.includes(arguments[1]))"""
        return eventually(lambda: self.browser.execute_script(script, selector, text), what=f"{selector} with {text!r}")

    def press(self, text):
        self.find("button", text).click()

    def shows(self, text):
        return eventually(lambda: text in self.text, what=f"{text!r} on the page")

    @property
    def text(self):
        return self.browser.execute_script("return document.body.innerText")

    def picture(self, name):
        if folder := os.environ.get("PIKO_SCREENSHOTS"):
            self.browser.find_element("tag name", "body").screenshot(f"{folder}/{name}.png")

    def rows(self):
        return self.browser.execute_script("return [...document.querySelectorAll('#list tbody tr')].map((row) => row.innerText)")
