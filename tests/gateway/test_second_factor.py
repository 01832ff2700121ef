"""Tests of logins with a second factor, on two gateways. The codes come from oathtool."""

import re
import time
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

from fixture import PASSWORD, ClusterTestCase, Gateway, run, wait_until

FACTOR = "/3/session/second-factor"


def code_at(secret, seconds):
    return run("oathtool", "--totp", "--base32", "--now", f"@{int(seconds)}", secret).strip()


def cookie_of(answer):
    assert answer.status == 200, answer.text
    return {"user": None, "headers": {"Cookie": answer.headers["Set-Cookie"].split(";")[0]}}


def log_in(gateway, user, code=None, password=PASSWORD):
    return gateway.call("POST /3/session", {"user": user, "password": password, "code": code}, user=None)


class Enrolled:
    """A user who has just added a second factor. `code` belongs to the next step, so it is valid for a minute."""

    def __init__(self, gateway, name):
        self.secret = gateway.change(f"POST {FACTOR}/secret", user=name)["secret"]
        now = time.time()
        self.first_code, self.code = code_at(self.secret, now), code_at(self.secret, now + 30)
        self.wrong_code = min({f"{digit}" * 6 for digit in range(7)} - {code_at(self.secret, now + 30 * step) for step in range(-1, 5)})
        answer = gateway.call(f"POST {FACTOR}", {"password": PASSWORD, "secret": self.secret, "code": self.first_code}, user=name)
        self.session, self.recovery_codes = cookie_of(answer), answer.json["recovery_codes"]


class SecondFactor(ClusterTestCase):
    @classmethod
    def options(cls):
        return ["--no-tls"]

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        (cls.work / "other/gateway").mkdir(parents=True)
        cls.other = Gateway(cls.work / "other", env={"GANTRY_STATE_DIR": str(cls.nodes / "node2")})
        cls.addClassCleanup(cls.other.stop)

    def enroll(self, name, right="read"):
        self.api.add_account(name, right)
        return Enrolled(self.api, name)

    def status(self, **login):
        return self.other.call("GET /3/nodes", **login).status

    def lock_out(self, name, user):
        for gateway in [self.api, self.other, self.api, self.other, self.api]:
            self.assertEqual(log_in(gateway, name, user.wrong_code).status, 401)

    def test_a_password_alone_opens_no_route(self):
        # The enrolment has put the password into this gateway's cache.
        self.enroll("ann", "write")
        document = self.api.get("/3/openapi.json")
        # No path names a node, so none can reboot this machine.
        requests = [f"{method.upper()} {re.sub('{.*?}', '0', path)}"
                    for path, methods in (document["paths"] | document["x-version-2"]).items() for method in methods]
        self.assertLessEqual({"GET /metrics", "GET /2/info", "POST /3/tokens", "PUT /3/session/password"}, set(requests))
        opened = {request.split()[1] for request in requests if self.api.call(request, user="ann").status != 401}
        self.assertEqual(opened, {"/3/session", "/3/oidc/start", "/3/oidc/callback"})
        self.assertIsNone(self.api.get("/3/session", user="ann")["user"])

    def test_a_login_without_a_code_is_asked_for_one(self):
        self.enroll("bob")
        answer = log_in(self.other, "bob")
        self.assertEqual((answer.status, answer.json["code"], answer.headers["Set-Cookie"]), (401, "code_required", None))

    def test_a_login_needs_both_the_password_and_the_code(self):
        user = self.enroll("carl")
        self.assertEqual(log_in(self.other, "carl", user.code, password="not-the-password").status, 401)
        self.assertEqual(log_in(self.other, "carl", user.wrong_code).status, 401)
        self.assertEqual(self.status(**cookie_of(log_in(self.other, "carl", user.code))), 200)

    def test_the_uri_has_the_secret_the_user_and_the_cluster(self):
        self.api.add_account("dora+1@example.org")
        generated = self.api.change(f"POST {FACTOR}/secret", user="dora+1@example.org")
        cluster = self.api.get("/3/cluster")["name"]
        self.assertEqual(urllib.parse.unquote(generated["uri"]),
                         f"otpauth://totp/{cluster}:dora+1@example.org?secret={generated['secret']}&issuer={cluster}")

    def test_a_refused_enrolment_changes_nothing(self):
        self.api.add_account("emil", "read")
        secret = self.api.change(f"POST {FACTOR}/secret", user="emil")["secret"]
        body = {"password": PASSWORD, "secret": secret, "code": code_at(secret, time.time())}
        for field, value in [("code", code_at(secret, time.time() - 120)), ("code", "12345"), ("secret", secret[:16]), ("password", "forgotten")]:
            self.assert_refused(f"POST {FACTOR}", body | {field: value}, 400, f"/{field}", user="emil")
        self.assertEqual(self.status(user="emil"), 200)

    def test_a_second_enrolment_does_not_replace_the_first(self):
        user = self.enroll("eva")
        secret = self.api.change(f"POST {FACTOR}/secret", **user.session)["secret"]
        body = {"password": PASSWORD, "secret": secret, "code": code_at(secret, time.time())}
        self.assert_refused(f"POST {FACTOR}", body, 409, **user.session)
        self.assertEqual(log_in(self.other, "eva", user.code).status, 200)

    def test_the_code_of_the_enrolment_is_used_up(self):
        user = self.enroll("fay")
        self.assertIn("used already", log_in(self.other, "fay", user.first_code).json["detail"])

    def test_concurrent_logins_on_two_gateways_use_a_code_once(self):
        user = self.enroll("gus")
        for code in [user.code, user.recovery_codes[0]]:
            with ThreadPoolExecutor(6) as pool:
                statuses = pool.map(lambda gateway: log_in(gateway, "gus", code).status, [self.api, self.other] * 3)
            self.assertEqual(sorted(statuses), [200] + [401] * 5)

    def test_a_new_master_knows_the_secret_the_used_codes_and_the_lockout(self):
        used, unused, locked = map(self.enroll, ["hal", "hana", "hugo"])
        self.assertEqual([log_in(self.api, "hal", code).status for code in [used.code, used.recovery_codes[0]]], [200, 200])
        self.lock_out("hugo", locked)
        self.gantry("cluster", "master-failover", "--state-dir", self.nodes / "node3")
        self.await_nodes()
        self.assertEqual(self.gantry("cluster", "getmaster").strip(), "node3.demo")
        for code in [used.code, used.recovery_codes[0]]:
            self.assertIn("used already", log_in(self.other, "hal", code).json["detail"])
        self.assertEqual([log_in(self.other, "hana", unused.code).status, log_in(self.other, "hugo", locked.code).status], [200, 429])

    def test_a_secret_survives_a_new_cluster_key(self):
        user = self.enroll("ian")
        self.gantry("cluster", "renew-crypto", "--new-cluster-certificate", "-f")
        self.assertEqual(log_in(self.other, "ian", user.code).status, 200)

    def test_concurrent_guesses_get_no_more_tries(self):
        user = self.enroll("ida")
        with ThreadPoolExecutor(12) as pool:
            statuses = pool.map(lambda gateway: log_in(gateway, "ida", user.wrong_code).status, [self.api, self.other] * 6)
        self.assertEqual(sorted(statuses), [401] * 5 + [429] * 7)

    def test_a_recovery_code_ends_a_lockout(self):
        user = self.enroll("jo")
        self.lock_out("jo", user)
        codes = [user.code, user.recovery_codes[3].upper(), user.code]
        self.assertEqual([log_in(self.other, "jo", code).status for code in codes], [429, 200, 200])
        self.assertEqual(self.api.get(FACTOR, **user.session), {"is_enabled": True, "n_recovery_codes": 9})

    def test_the_recovery_code_of_another_user_is_wrong(self):
        user, _ = map(self.enroll, ["kai", "kim"])
        self.assertEqual(log_in(self.other, "kim", user.recovery_codes[0]).status, 401)

    def test_an_enrolment_ends_older_sessions_and_streams_but_not_tokens(self):
        self.api.add_account("lea", "read")
        session, token = cookie_of(log_in(self.other, "lea")), self.api.add_token("lea", "read")
        with self.other.open("GET /3/events", user="lea") as stream:
            self.assertEqual(stream.status, 200)
            Enrolled(self.api, "lea")
            self.assertEqual([self.status(**session), self.status(token=token)], [401, 200])
            stream.read()

    def test_a_new_password_keeps_the_second_factor(self):
        user = self.enroll("max")
        self.api.change("PUT /3/session/password", {"old_password": PASSWORD, "new_password": "another-one"}, **user.session)
        self.assertEqual([log_in(self.other, "max", code, "another-one").status for code in [None, user.code]], [401, 200])

    def test_a_session_with_a_code_creates_tokens(self):
        user = self.enroll("mia")
        issued = self.api.change("POST /3/tokens", {"description": "script", "right": "read"}, **user.session)
        self.assertEqual(self.status(token=issued["secret"]), 200)

    def test_a_user_of_that_name_in_a_users_file_no_longer_logs_in(self):
        self.api.add_account("twin", "read")
        (self.other.directory / "users").write_text("twin from-the-file write\n")
        in_file = {"user": "twin", "password": "from-the-file"}
        self.assertEqual(self.status(**in_file), 200)
        user = Enrolled(self.api, "twin")
        wait_until("the password in the file is refused", lambda: self.status(**in_file) == 401, seconds=5)
        self.assertEqual(log_in(self.other, "twin", user.code).json["cluster"], "read")

    def test_a_reset_ends_all_sessions_and_the_password_is_enough_again(self):
        by_command = lambda name: self.new_gantry("user", "set", name, "--reset-second-factor")
        by_request = lambda name: self.api.change(f"DELETE /3/users/{name}/second-factor")
        for name, reset in [("nils", by_command), ("nora", by_request)]:
            self.api.add_account(name, "read")
            before = cookie_of(log_in(self.other, name))
            after = cookie_of(log_in(self.other, name, Enrolled(self.api, name).code))
            self.assertTrue(self.api.get(f"/3/users/{name}")["has_second_factor"])
            reset(name)
            self.assertEqual([self.status(**before), self.status(**after), self.status(user=name)], [401, 401, 200])

    def test_a_user_needs_the_password_and_a_code_to_remove_the_second_factor(self):
        user = self.enroll("olga")
        body = {"password": PASSWORD, "code": user.code}
        for field, value in [("password", "forgotten"), ("code", user.wrong_code)]:
            self.assert_refused(f"POST {FACTOR}/remove", body | {field: value}, 400, f"/{field}", **user.session)
        self.assertEqual(self.status(user="olga"), 401)
        self.api.change(f"POST {FACTOR}/remove", body, **user.session)
        self.assertEqual(self.status(user="olga"), 200)

    def test_a_token_cannot_add_a_second_factor(self):
        self.api.add_account("otto", "write")
        body = {"password": PASSWORD, "secret": "A" * 32, "code": code_at("A" * 32, time.time())}
        self.assert_refused(f"POST {FACTOR}", body, 403, token=self.api.add_token("otto", "write"))

    def test_no_file_and_no_answer_has_the_secret_or_a_recovery_code(self):
        user = self.enroll("paul-the-last")
        self.assertEqual(log_in(self.api, "paul-the-last", user.recovery_codes[0]).status, 200)
        self.gantry("state", "export", self.work / "export")
        texts = {path: path.read_bytes() for path in self.work.rglob("*") if path.is_file()}
        self.assertIn(b"paul-the-last", texts[self.work / "export"])
        texts |= {path: self.api.call(f"GET {path}").text.encode() for path in ["/3/users", "/3/history", "/3/jobs"]}
        secrets = [user.secret, *user.recovery_codes, *(code.replace("-", "") for code in user.recovery_codes)]
        self.assertEqual([path for path, text in texts.items() if any(secret.encode() in text for secret in secrets)], [])
