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
            self.api.complete("PATCH /3/instances/mover/interfaces/front", {"network": network, "antispoof": "ip"})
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

    def test_a_private_network_needs_only_a_name(self):
        self.api.run_job("POST /3/networks", {"name": "lab", "is_private": True})
        network = self.api.get("/3/networks/lab")
        self.assert_fields(network, is_private=True, domain="lab.internal", project=None, forwards=[])
        self.assert_fields(*network["connections"], mode="private")
        self.api.create("inside", interfaces=[{"network": "lab"}])
        self.assert_fields(*self.api.items("/3/instances/inside/interfaces"), mode="private", antispoof="ip")

    def test_the_settings_of_one_kind_of_network_are_refused_for_the_other(self):
        self.api.add_network("plain", "10.7.0.0/24")
        self.assert_refused("POST /3/networks", {"name": "odd", "is_private": True, "gateway": "10.8.0.1"}, 400, "/gateway")
        self.assert_refused("POST /3/networks", {"name": "odd", "project": "shop"}, 400, "/project")
        for mode in ["private", "user"]:
            self.assert_refused("PUT /3/networks/plain/groups/default", {"mode": mode, "link": "br0"}, 400, "/mode")

    def test_an_interface_with_user_networking_is_shown(self):
        self.api.create("rootless")
        self.gantry("instance", "modify", "--net", "add:mode=user", "rootless")
        self.assert_fields(*self.api.items("/3/instances/rootless/interfaces"), mode="user", network=None)

    def test_a_port_is_forwarded_until_it_is_removed(self):
        self.api.run_job("POST /3/networks", {"name": "served", "is_private": True})
        self.api.create("server", interfaces=[{"network": "served"}])
        path = "/3/networks/served/forwards"
        udp = {"protocol": "udp", "port": 8080, "instance": "server", "guest_port": 80, "keeps_source": True}
        tcp = udp | {"protocol": "tcp", "guest_port": 8080, "keeps_source": False}
        for body in [{"port": 8080, "instance": "server"}, udp]:
            self.api.run_job(f"POST {path}", body)
        self.assert_fields(self.api.get("/3/networks/served"), forwards=[tcp, udp])
        self.assert_refused(f"POST {path}", udp, 409, "/port")
        self.api.run_job(f"DELETE {path}/tcp/8080")
        self.assert_fields(self.api.get("/3/networks/served"), forwards=[udp])
        for port in ["tcp/8080", "sctp/8080", "udp/0"]:
            self.assert_refused(f"DELETE {path}/{port}", None, 404)

    def test_members_learn_only_of_the_forwards_of_their_own_network(self):
        self.api.run_job("POST /3/networks", {"name": "common", "is_private": True})
        self.api.add_project("shop", networks=["common"])
        self.api.add_account("ann", shop="manager")
        self.api.run_job("POST /3/networks", {"name": "owned", "is_private": True, "project": "shop"})
        self.api.create("mine", project="shop", interfaces=[{"network": "common"}, {"network": "owned"}])
        self.api.create("foreign", interfaces=[{"network": "common"}])
        for network, port, instance in [("common", 81, "foreign"), ("common", 82, "mine"), ("owned", 83, "mine")]:
            self.api.run_job(f"POST /3/networks/{network}/forwards", {"port": port, "instance": instance})
        ports = {network["name"]: [forward["port"] for forward in network["forwards"]] for network in self.api.items("/3/networks", user="ann")}
        self.assertEqual(ports, {"common": [], "owned": [83]})
        foreign = self.api.get("/3/instances/foreign")["uuid"]
        for user, is_shown in [("admin", True), ("ann", False)]:
            plan = self.api.call("DELETE /3/instances/mine?plan=true", user=user)
            self.assertEqual((plan.status, foreign in plan.text), (200, is_shown))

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
