"""Tests of networks, interfaces and rule sets. The guests are fake, so this machine's network stays as it is."""

from fixture import ClusterTestCase

SSH = {"direction": "in", "action": "accept", "protocol": "tcp", "ports": "22", "peer": "192.0.2.0/24"}
NO_EXIT = {"direction": "out", "action": "drop", "protocol": None, "ports": None, "peer": None}


class Networks(ClusterTestCase):
    def test_a_change_keeps_the_other_settings(self):
        settings = {"name": "full", "subnet": "10.1.0.0/24", "gateway": "10.1.0.1", "subnet6": "2001:db8::/64",
                    "gateway6": "2001:db8::1", "name_servers": ["10.1.0.2"], "search_domains": ["example.org"], "mtu": 1400}
        self.api.run_job("POST /3/networks", settings)
        self.api.run_job("PATCH /3/networks/full", {"gateway": "none", "mtu": 9000})
        self.assert_fields(self.api.get("/3/networks/full"), **settings | {"gateway": None, "mtu": 9000})

    def test_a_network_is_removed_once_it_is_disconnected(self):
        self.api.add_network("brief", "10.2.0.0/24")
        self.assert_fields(self.api.get("/3/networks/brief"), connections=[{"group": "default", "mode": "routed", "link": "100", "vlan": ""}])
        self.assert_refused("DELETE /3/networks/brief", None, 409)
        self.api.run_job("DELETE /3/networks/brief/groups/default")
        self.api.run_job("DELETE /3/networks/brief")
        self.assertNotIn("brief", self.api.column("/3/networks"))

    def test_an_interface_takes_a_free_address_and_gives_it_back(self):
        self.api.add_network("small", "10.3.0.0/29")
        self.api.run_job("PATCH /3/networks/small", {"add_reserved": ["10.3.0.1-10.3.0.5"]})
        self.api.create("web")
        state = lambda: (self.api.get("/3/instances/web")["addresses"], self.api.get("/3/networks/small")["free_addresses"])
        self.api.run_job("POST /3/instances/web/interfaces", {"network": "small"})
        self.assertEqual(state(), (["10.3.0.6"], 0))
        self.api.run_job("DELETE /3/instances/web/interfaces/0")
        self.assertEqual(state(), ([], 1))

    def test_an_interface_gets_a_new_address_only_in_another_network(self):
        self.api.add_network("old", "10.4.0.0/24")
        self.api.add_network("new", "10.5.0.0/24")
        self.api.create("mover", interfaces=[{"network": "old", "ip": "10.4.0.9", "name": "front"}])
        for network, ip in [("old", "10.4.0.9"), ("new", "10.5.0.1")]:
            self.api.run_job("PATCH /3/instances/mover/interfaces/front", {"network": network, "antispoof": "ip"})
            self.assert_fields(*self.api.items("/3/instances/mover/interfaces"), network=network, ip=ip, antispoof="ip")

    def test_too_many_former_addresses_need_a_reboot(self):
        self.api.add_network("wide", "10.9.0.0/24")
        self.api.create("restless", interfaces=[{"network": "wide"}])
        change = lambda host: ("PATCH /3/instances/restless/interfaces/0", {"ip": f"10.9.0.{host}"})
        for host in range(2, 34):
            self.api.run_job(*change(host))
        self.assert_refused(*change(34), 409)
        self.api.run_job("POST /3/instances/restless/reboot")
        self.api.run_job(*change(34))

    def test_rules_are_replaced_in_their_order(self):
        self.api.run_job("POST /3/firewall", {"name": "edge", "rules": [SSH]})
        for rules in [[NO_EXIT, SSH], []]:
            self.api.run_job("PATCH /3/firewall/edge", {"rules": rules})
            self.assertIn({"name": "edge", "rules": rules}, self.api.items("/3/firewall"))

    def test_a_rule_set_is_removed_only_if_nothing_uses_it(self):
        self.api.add_network("guarded", "10.6.0.0/24")
        self.api.create("db", interfaces=[{"network": "guarded"}])
        for path in ["/3/networks/guarded", "/3/instances/db/interfaces/0"]:
            self.api.run_job("POST /3/firewall", {"name": "ssh", "rules": [SSH]})
            self.api.run_job(f"PATCH {path}", {"rule_sets": ["ssh"]})
            self.assert_refused("DELETE /3/firewall/ssh", None, 409)
            self.api.run_job(f"PATCH {path}", {"rule_sets": []})
            self.api.run_job("DELETE /3/firewall/ssh")
