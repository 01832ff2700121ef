"""Tests private networks in the browser. It needs its own cluster: with KVM enabled, the nodes would change this machine's network."""

import test_browser


class PrivateNetworks(test_browser.BrowserTestCase):
    def test_page(self):
        self.node("private_networks.mjs")
