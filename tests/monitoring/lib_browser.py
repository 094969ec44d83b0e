"""Headless Chromium, driven through ChromeDriver's WebDriver protocol."""
import atexit
import base64
import http.client
import json
import os
import shutil
import socket
import subprocess
import tempfile

import lib

FLAGS = ["--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking",
         "--disable-component-update", "--disable-sync", "--hide-scrollbars"]


class Browser:
    def __init__(self):
        self.port = lib.free_base(1) + 100
        self.profile = tempfile.mkdtemp(prefix="cw-browser-")
        self.driver = subprocess.Popen(["chromedriver", f"--port={self.port}"], stdout=subprocess.DEVNULL)
        self.session = ""
        atexit.register(self.close)
        lib.eventually("chromedriver listens", self.listens)
        flags = FLAGS + [f"--user-data-dir={self.profile}"] + (["--no-sandbox"] if os.geteuid() == 0 else [])
        wanted = {"goog:chromeOptions": {"binary": shutil.which("chromium"), "args": flags},
                  "goog:loggingPrefs": {"browser": "SEVERE"}}
        self.session = "/" + self.call("", {"capabilities": {"alwaysMatch": wanted}})["sessionId"]

    def listens(self):
        with socket.socket() as s:
            return s.connect_ex(("127.0.0.1", self.port)) == 0

    def call(self, path, body, method="POST"):
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=3 * lib.PATIENCE_S)
        connection.request(method, f"/session{self.session}{path}", json.dumps(body))
        reply = connection.getresponse()
        value = json.load(reply)["value"]
        connection.close()
        assert reply.status == 200, value
        return value

    def close(self):
        if self.session:
            self.call("", {}, "DELETE")
        self.driver.terminate()
        self.driver.wait()
        shutil.rmtree(self.profile, ignore_errors=True)

    def open(self, port):
        self.call("/url", {"url": f"http://127.0.0.1:{port}/"})

    def evaluate(self, expression):
        return self.call("/execute/sync", {"script": f"return {expression}", "args": []})

    def texts(self, selector):
        return self.evaluate(f"[...document.querySelectorAll({json.dumps(selector)})].map(e => e.textContent)")

    def wait_for(self, selector, text):
        lib.eventually(f"{selector} shows {text}", lambda: any(text in shown for shown in self.texts(selector)))

    def errors(self):
        return [entry["message"] for entry in self.call("/se/log", {"type": "browser"})]

    def screenshot(self, path, width=1240):
        def resize(height):
            size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
            self.call("/goog/cdp/execute", {"cmd": "Emulation.setDeviceMetricsOverride", "params": size})
        resize(800)
        resize(self.evaluate("document.body.offsetHeight"))
        with open(path, "wb") as f:
            f.write(base64.b64decode(self.call("/screenshot", {}, "GET")))
