"""Prepares clusters for the tests in browser/, which need Node.js."""

import os
import pathlib
import subprocess

from fixture import PASSWORD, PROGRAM, ClusterTestCase, free_port


class Browser(ClusterTestCase):
    @classmethod
    def options(cls):
        port, cls.issuer = free_port(), f"http://127.0.0.1:{free_port()}"
        (cls.work / "gateway/oidc-secret").write_text("client-secret\n")
        return ["--listen", f"127.0.0.1:{port}", "--public-url", f"https://localhost:{port}", "--oidc-issuer", cls.issuer,
                "--oidc-client-id", "gantry", "--oidc-scopes", "openid email groups"]

    def node(self, name):
        env = {"URL": self.api.url, "ISSUER": self.issuer, "PASSWORD": PASSWORD, "PROGRAM": PROGRAM,
               "THIRD_DAEMON": str(self.daemon("node3"))}
        args = ["node", "--test-reporter=spec", pathlib.Path(__file__).parent / "browser" / name]
        subprocess.run(args, env={**os.environ, **env}, check=True, timeout=900)

    def test_oidc(self):
        for name, rights in [("ann@example.org", "write"), ("@staff", "read")]:
            self.gantry("gateway", "add-user", "--oidc", name, "--rights", rights, "--directory", self.api.directory)
        self.node("oidc.mjs")

    def test_pages(self):
        self.boot_guest("guest")
        for number in range(1, 61):
            self.api.create(f"web{number}", tags=["owner:ann"] * (number == 7), disk_template="sharedfile",
                            disks=[{"size": 1}], node="node3.demo" if number == 60 else "node1.demo")
        self.node("pages.mjs")
