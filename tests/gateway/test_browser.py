"""Prepares clusters for the tests in browser/, which need Node.js."""

import os
import pathlib
import subprocess
import time

from fixture import PASSWORD, PROGRAM, ROOT, ClusterTestCase, free_port


class BrowserTestCase(ClusterTestCase):
    @classmethod
    def options(cls):
        port, cls.issuer = free_port(), f"http://127.0.0.1:{free_port()}"
        (cls.work / "gateway/oidc-secret").write_text("client-secret\n")
        return ["--listen", f"127.0.0.1:{port}", "--public-url", f"https://localhost:{port}", "--oidc-issuer", cls.issuer,
                "--oidc-client-id", "gantry", "--oidc-scopes", "openid email groups"]

    def node(self, name):
        env = {"URL": self.api.url, "ISSUER": self.issuer, "PASSWORD": PASSWORD, "PROGRAM": PROGRAM,
               "WORK": str(self.work), "THIRD_DAEMON": str(self.daemon("node3"))}
        args = ["node", "--test-reporter=spec", pathlib.Path(__file__).parent / "browser" / name]
        subprocess.run(args, env={**os.environ, **env}, check=True, timeout=1800)


class Browser(BrowserTestCase):
    def test_oidc(self):
        for name, rights in [("ann@example.org", "write"), ("@staff", "read")]:
            self.gantry("gateway", "add-user", "--oidc", name, "--rights", rights, "--directory", self.api.directory)
        self.node("oidc.mjs")

    def test_pages(self):
        self.populate()
        self.node("pages.mjs")

    def populate(self):
        """Makes more instances than fit on a page, and leaves node3 empty."""
        self.boot_guest("guest")
        for number in range(1, 56):
            self.api.create(f"web{number}", tags=["owner:ann"] * (number == 7), disk_template="sharedfile",
                            disks=[{"size_mib": 1}], node="node1.demo" if number < 30 else "node2.demo")
        self.gantry("cluster", "modify", "--enabled-hypervisors", "kvm,fake", "--enabled-disk-templates", "sharedfile,file")
        self.gantry("image", "add", "--name", "tiny", ROOT / "hv/guest/tiny.img")
        self.gantry("network", "add", "--network", "192.0.2.0/24", "--gateway", "192.0.2.1", "office")
        self.gantry("network", "connect", "--nic-parameters", "mode=routed,link=100", "office")

        # The scheduled backup fails while the first tests run, so that none has to wait for it.
        self.api.create_with_disk("archive", hypervisor="fake", start=False, tags=["archived"])
        self.add_repository("unmounted")
        next_minute = time.strftime("%H:%M", time.gmtime(time.time() + 75))
        self.api.run_job("PATCH /3/repositories/unmounted", {"schedule": next_minute, "tag": "archived"})
        (self.work / "unmounted").rename(self.work / "elsewhere")
