# SPDX-License-Identifier: MIT
# Chromium for the tests of pages.
# Tests share the program, but no cookie or cache, and each has ports of its own.

import os
import subprocess
from pathlib import Path
from typing import Any

import pytest

from .needs import require
from .ports import free_port

WINDOW = (1200, 900)
FLAGS = [
    "--headless=new", "--no-sandbox", "--disable-dev-shm-usage", "--disable-gpu",
    "--host-resolver-rules=MAP *.example.com 127.0.0.1",
    # Animations, further processes and the browser's own pages would take most of its processor time.
    "--force-prefers-reduced-motion",
    "--disable-site-isolation-trials", "--renderer-process-limit=1", "--in-process-gpu",
    "--enable-features=NetworkServiceInProcess2", "--disable-extensions", "--disable-component-update",
    "--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup,BackForwardCache,SpareRendererForSitePerProcess",
]


class Browsers:
    def __init__(self, folders: pytest.TempPathFactory) -> None:
        self.folders = folders
        self.started: dict[tuple[str, ...], Any] = {}

    def start(self, flags: list[str]) -> Any:
        require("/usr/bin/chromium", "/usr/bin/chromedriver")
        from selenium import webdriver

        # Chromium cancels queued requests when an address of the machine changes, as when a test starts a container.
        folder = self.folders.mktemp("chromium")
        library = folder / "static_network.so"
        source = Path(__file__).with_name("static_network.c")
        subprocess.run(["clang", "-shared", "-fPIC", source, "-o", library], check=True)
        env = {**os.environ, "LD_PRELOAD": str(library)}
        service = webdriver.ChromeService("/usr/bin/chromedriver", port=free_port(), env=env)

        options = webdriver.ChromeOptions()
        options.binary_location = "/usr/bin/chromium"
        for flag in [*FLAGS, f"--user-data-dir={folder}", *flags]:
            options.add_argument(flag)
        options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
        options.accept_insecure_certs = True  # tests make their own
        browser = webdriver.Chrome(options, service)
        browser.set_page_load_timeout(120)
        return browser

    def fresh(self, flags: list[str], downloads: Path) -> Any:
        """A browser with one empty tab."""
        if tuple(flags) not in self.started:
            self.started[tuple(flags)] = self.start(flags)
        browser = self.started[tuple(flags)]
        first, *others = browser.window_handles
        for tab in others:
            browser.switch_to.window(tab)
            browser.close()
        browser.switch_to.window(first)
        browser.get("about:blank")
        browser.execute_cdp_cmd("Emulation.clearDeviceMetricsOverride", {})
        browser.set_window_size(*WINDOW)
        browser.execute_cdp_cmd("Network.clearBrowserCookies", {})
        browser.execute_cdp_cmd("Network.clearBrowserCache", {})
        browser.execute_cdp_cmd("Browser.setDownloadBehavior", {"behavior": "allow", "downloadPath": str(downloads)})
        browser.get_log("browser")  # that of the last test
        return browser

    def close(self) -> None:
        for browser in self.started.values():
            browser.quit()
        self.started.clear()
