"""Tests of the users and tokens in the cluster's log. One gateway changes them, and another one checks them."""

import glob
from datetime import datetime, timedelta

from fixture import PASSWORD, ClusterTestCase, Gateway

NEW_TOKEN = {"description": "script", "right": "read"}


class Accounts(ClusterTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        (cls.work / "other/gateway").mkdir(parents=True)
        cls.other = Gateway(cls.work / "other", env={"GANTRY_STATE_DIR": str(cls.nodes / "node2")})
        cls.addClassCleanup(cls.other.stop)

    def status(self, user=None, **login):
        return self.other.call("GET /3/nodes", user=user, **login).status

    def test_only_the_users_file_is_local_to_a_gateway(self):
        self.api.add_account("ann", "read")
        self.assertEqual([self.status("ann"), self.status("ann", password="wrong"), self.status("admin")], [200, 401, 401])

    def test_a_user_in_the_file_does_not_get_the_rights_of_an_account_with_that_name(self):
        self.api.add_account("twin", "write")
        with (self.api.directory / "users").open("a") as users:
            users.write("twin from-the-file read\n")
        login = {"user": "twin", "password": "from-the-file"}
        self.assert_fields(self.api.get("/3/session", **login), cluster="read", has_account=False)
        self.assert_refused("POST /3/tokens", NEW_TOKEN, 403, **login)

    def test_a_user_and_the_tokens_lose_a_right_at_once(self):
        self.api.add_account("bob", "read")
        token = self.api.add_token("bob", "read")
        self.assertEqual([self.status("bob"), self.status(token=token)], [200, 200])
        self.api.change("PATCH /3/users/bob", {"remove_right": True})
        self.assertEqual([self.status("bob"), self.status(token=token)], [403, 403])

    def test_a_new_user_with_an_old_name_does_not_revive_the_tokens(self):
        self.api.add_account("carl", "read")
        token = self.api.add_token("carl", "read")
        self.assertEqual([self.status("carl"), self.status(token=token)], [200, 200])
        self.api.change("DELETE /3/users/carl")
        self.assertEqual(self.status("carl"), 401)
        self.api.add_account("carl", "read")
        self.assertEqual(self.status(token=token), 401)

    def test_a_revocation_refuses_requests_at_once_and_ends_streams(self):
        self.api.add_account("dora", "read")
        issued = self.api.change("POST /3/tokens", NEW_TOKEN, user="dora")
        with self.other.open("GET /3/events", token=issued["secret"]) as stream:
            self.assertEqual(stream.status, 200)
            self.api.change(f"DELETE /3/tokens/{issued['token']['id']}", user="dora")
            self.assertEqual(self.status(token=issued["secret"]), 401)
            stream.read()

    def test_a_token_has_the_requested_lifetime(self):
        self.api.add_account("emil")
        token = self.api.change("POST /3/tokens", NEW_TOKEN | {"valid_days": 2}, user="emil")["token"]
        self.assertEqual(datetime.fromisoformat(token["expires"]) - datetime.fromisoformat(token["created"]), timedelta(days=2))

    def test_a_token_ends_when_it_expires(self):
        self.api.add_account("eva", "read")
        tokens = [self.api.add_token("eva", "read", valid_days=days) for days in [1, 2]]
        [faketime] = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
        tomorrow = Gateway(self.work, env={"LD_PRELOAD": faketime, "FAKETIME": "+25h", "DONT_FAKE_MONOTONIC": "1"})
        self.addCleanup(tomorrow.stop)
        self.assertEqual([tomorrow.call("GET /3/nodes", token=token).status for token in tokens], [401, 200])

    def test_a_token_cannot_get_further_credentials(self):
        self.api.add_account("fay", "write")
        token = self.api.add_token("fay", "operate")
        self.assert_refused("POST /3/tokens", NEW_TOKEN, 403, token=token)
        self.assert_refused("PUT /3/session/password", {"old_password": PASSWORD, "new_password": "another-one"}, 403, token=token)

    def test_the_tokens_of_others_are_out_of_reach(self):
        self.api.add_account("gus", "operate")
        self.api.add_account("hal", "operate")
        token = self.api.change("POST /3/tokens", NEW_TOKEN, user="gus")["token"]
        self.assertEqual([self.other.items("/3/tokens", user=user) for user in ["gus", "hal"]], [[token], []])
        self.assert_refused(f"DELETE /3/tokens/{token['id']}", None, 404, user="hal")
        self.assert_refused("POST /3/tokens", NEW_TOKEN | {"user": "gus"}, 403, user="hal")

    def test_a_new_password_ends_the_old_one_and_the_sessions_but_not_the_tokens(self):
        self.api.add_account("ida", "read")
        cookie = self.other.call("POST /3/session", {"user": "ida", "password": PASSWORD}, user=None).headers["Set-Cookie"]
        logins = [{"user": "ida"}, {"headers": {"Cookie": cookie.split(";")[0]}},
                  {"token": self.api.add_token("ida", "read")}, {"user": "ida", "password": "another-one"}]
        self.assertEqual([self.status(**login) for login in logins], [200, 200, 200, 401])
        self.api.change("PUT /3/session/password", {"old_password": PASSWORD, "new_password": "another-one"}, user="ida")
        self.assertEqual([self.status(**login) for login in logins], [401, 401, 200, 200])

    def test_a_new_password_needs_the_old_one(self):
        self.api.add_account("jo")
        body = {"old_password": "forgotten", "new_password": "another-one"}
        self.assert_refused("PUT /3/session/password", body, 400, "/old_password", user="jo")

    def test_nothing_shows_a_password_a_hash_or_a_token(self):
        self.api.add_account("kim", "read")
        token = self.api.add_token("kim", "read")
        texts = [str(self.api.get(path)) for path in ["/3/users", "/3/tokens", "/3/history", "/3/cluster", "/2/info"]]
        for text in [*texts, (self.api.directory / "audit.log").read_text()]:
            self.assertEqual([secret for secret in [PASSWORD, "$argon2", token] if secret in text], [], text)
