"""Tests all routes of both versions against all roles."""

import re

from fixture import ClusterTestCase

LEVELS = [None, "list", "read", "operate", "manage", "write"]
# The right of each caller for the cluster, for the instance "own", and the highest for any instance.
RIGHTS = {
    "lister": ("list", "list", "list"),
    "reader": ("read", "read", "read"),
    "operator": ("operate", "operate", "operate"),
    "tenant": (None, "operate", "operate"),
    "nobody": (None, None, None),
    "auditor": ("read", "read", "read"),
    "shop-viewer": (None, "read", "read"),
    "shop-operator": (None, "operate", "operate"),
    "shop-manager": (None, "manage", "manage"),
    "blog-manager": (None, None, "manage"),
    "mixed": (None, "read", "manage"),
    "token that only reads": ("read", "read", "read"),
    "token for the shop": (None, "manage", "manage"),
    "token for the blog": (None, None, "manage"),
    "token above its user": (None, "read", "read"),
}


def is_allowed(caller, right):
    level, _, scope = right.partition(":")
    return level in ["none", "login"] or LEVELS.index(RIGHTS[caller][["", "instance", "some"].index(scope)]) >= LEVELS.index(level)


class Roles(ClusterTestCase):
    @classmethod
    def options(cls):
        # Thousands of handshakes would take most of the time.
        return ["--no-tls"]

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        api = cls.api
        api.add_project("shop")
        api.add_project("blog")
        api.create("own", tags=["owner:ann"], project="shop")
        api.create("foreign", project="blog")
        for name, right in [("nobody", None), ("auditor", "read"), ("boss", "write")]:
            api.add_account(name, right)
        for role in ["viewer", "operator", "manager"]:
            api.add_account(f"shop-{role}", shop=role)
        api.add_account("blog-manager", blog="manager")
        api.add_account("mixed", shop="viewer", blog="manager")
        cls.tokens = {
            "token that only reads": api.add_token("boss", "read"),
            "token for the shop": api.add_token("boss", "manage", project="shop"),
            "token for the blog": api.add_token("boss", "manage", project="blog"),
            "token above its user": api.add_token("shop-viewer", "write"),
        }
        cls.document = api.get("/3/openapi.json")

    def routes(self, instance="own"):
        """Yields each route with its required right. No path names a node, so none can reboot this machine."""
        for path, methods in (self.document["paths"] | self.document["x-version-2"]).items():
            path = re.sub("{.*?}", "0", path.replace("{instance_name}", instance))
            for method, about in methods.items():
                yield f"{method.upper()} {path}", about["x-right"]

    def call_as(self, caller, *request):
        return self.api.call(*request, user=caller, token=self.tokens.get(caller))

    def requests_with(self, *rights):
        return {request.replace("/instances/own", "/*") for request, right in self.routes() if right in rights}

    def test_every_route_needs_a_login(self):
        open_to_all = {request.split()[1] for request, _ in self.routes() if self.call_as(None, request).status != 401}
        self.assertEqual(open_to_all, {"/3/session", "/3/oidc/start", "/3/oidc/callback"})

    def test_every_route_refuses_those_with_a_lower_right(self):
        jobs = self.api.get("/3/jobs")["total"]
        for caller, (_, for_own, _) in RIGHTS.items():
            for request, right in self.routes():
                if not is_allowed(caller, right):
                    is_hidden = not for_own and is_allowed(caller, right.replace(":instance", ":some"))
                    self.assertEqual(self.call_as(caller, request).status, 404 if is_hidden else 403, (caller, request))
        self.assertEqual(self.api.get("/3/jobs")["total"], jobs)

    def test_every_route_admits_those_with_its_right(self):
        # The gateway parses the body after it has checked the right, so no handler runs.
        for caller in RIGHTS:
            for request, right in self.routes():
                if is_allowed(caller, right):
                    self.assertIn("Unable to parse JSON", self.call_as(caller, request, b"{").text, (caller, request))

    def test_the_handlers_serve_those_who_have_only_one_instance(self):
        for caller in ["tenant", "shop-viewer", "shop-operator"]:
            for request, right in self.routes():
                if right.endswith(":instance") and is_allowed(caller, right):
                    with self.subTest(request, caller=caller):
                        answer = self.call_as(caller, request)
                        # The instance has no devices, snapshots or replica.
                        part = re.search("/own/(disk|interface|snapshot|replica)", request)
                        lacks_part = answer.status == 404 and part and f"no {part[1]}" in answer.text
                        self.assertTrue(answer.status in [200, 202, 400, 409, 503] or lacks_part, answer.text)
        self.api.run_job("POST /3/instances/own/start")

    def test_a_foreign_instance_looks_like_none(self):
        for caller in ["tenant", "shop-manager", "token for the shop"]:
            for (request, _), (other, _) in zip(self.routes("foreign"), self.routes("missing")):
                if request != other:
                    answer, absent = self.call_as(caller, request), self.call_as(caller, other)
                    self.assertIn(answer.status, [403, 404], request)
                    self.assertEqual(answer.text.replace("foreign", "missing"), absent.text)

    def test_only_these_changes_need_less_than_manage(self):
        lower = {right for _, right in self.routes() if not right.startswith(("manage", "write"))}
        self.assertEqual({request for request in self.requests_with(*lower) if not request.startswith("GET")}, {
            "POST /3/*/start", "POST /3/*/stop", "POST /3/*/reboot", "PUT /2/*/startup", "PUT /2/*/shutdown", "POST /2/*/reboot",
            "POST /3/session", "DELETE /3/session", "PUT /3/session/password", "POST /3/tokens", "DELETE /3/tokens/0",
            "POST /3/session/second-factor", "POST /3/session/second-factor/secret", "POST /3/session/second-factor/remove",
            "PUT /2/query/0",
        })

    def test_only_these_changes_are_for_managers(self):
        self.assertEqual(self.requests_with("manage", "manage:instance", "manage:some"), {
            "POST /3/instances", "PATCH /3/*", "DELETE /3/*", "POST /3/*/reinstall", "POST /3/*/restore",
            "POST /3/*/disks", "PATCH /3/*/disks/0", "DELETE /3/*/disks/0", "POST /3/*/interfaces", "DELETE /3/*/interfaces/0",
            "POST /3/*/snapshots", "POST /3/*/snapshots/0/revert", "DELETE /3/*/snapshots/0",
            "PUT /3/*", "POST /3/apply", "POST /3/workflows/0/abort", "POST /3/jobs/0/undo", "POST /3/bin/0/restore", "DELETE /3/bin/0",
        })
