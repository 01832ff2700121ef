"""Tests the web interface with the keyboard and the screen reader Orca.

Needs the packages chromium, orca, speech-dispatcher-espeak-ng, xvfb, xdotool, openbox and dbus-x11.
"""

import os
import re
import subprocess

from fixture import PASSWORD, ClusterTestCase, run, wait_until

FOCUSED = r"tab \|.*(link|button|entry|password text|box|document web)"


class ScreenReader(ClusterTestCase):
    def start(self, *args, **options):
        process = subprocess.Popen([str(word) for word in args], env=self.env, stderr=subprocess.DEVNULL, **options)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def setUp(self):
        self.api.create("web1")
        self.env = {**os.environ, "HOME": str(self.work), "ACCESSIBILITY_ENABLED": "1", "PYTHONUNBUFFERED": "1"}
        first_line = lambda *args: self.start(*args, stdout=subprocess.PIPE, text=True).stdout.readline().strip()
        self.env["DISPLAY"] = ":" + first_line("Xvfb", "-displayfd", 1, "-screen", 0, "1280x900x24")
        self.env["DBUS_SESSION_BUS_ADDRESS"] = first_line("dbus-daemon", "--session", "--print-address")
        self.start("openbox")
        # There is no sound card.
        (self.work / ".libao").write_text("default_driver=null\n")
        (self.work / "speechd.conf").write_text('AudioOutputMethod "libao"\nAddModule "espeak-ng" "sd_espeak-ng" ""\n')
        self.env["SPEECHD_ADDRESS"] = f"unix_socket:{self.work}/speech"
        self.start("speech-dispatcher", "-s", "-t", 0, "-C", self.work, "-S", self.work / "speech", stdout=subprocess.DEVNULL)
        wait_until("it can speak", (self.work / "speech").exists)
        # Orca flushes each line only when it writes to a terminal.
        self.log, self.n_consumed = self.work / "orca.log", 0
        self.log.touch()
        self.start("script", "-qfc", "orca --debug-file /dev/tty", self.log, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
        self.expect_speech("Screen reader on")
        self.start("chromium", "--no-sandbox", "--test-type", "--ignore-certificate-errors", "--force-renderer-accessibility",
                   "--no-first-run", "--disable-background-networking", f"--app={self.api.url}")

    def utterances(self):
        return re.findall(r"SPEECH OUTPUT: '(.*?)' ?(?:voice=|\{|$)", self.log.read_text(errors="replace"), re.M)

    def was_spoken(self, pattern):
        utterances = self.utterances()
        found = next((n for n in range(self.n_consumed, len(utterances)) if re.search(pattern, utterances[n])), None)
        self.n_consumed = self.n_consumed if found is None else found + 1
        return found is not None

    def expect_speech(self, pattern):
        wait_until(f"Orca says {pattern}", lambda: self.was_spoken(pattern), 20)

    def keys(self, *args):
        run("xdotool", *args, env=self.env)

    def tab_to(self, pattern):
        for _ in range(30):
            before = len(self.utterances())
            self.keys("key", "Tab")
            wait_until("Orca names what has the focus", lambda: re.search(FOCUSED, "|".join(self.utterances()[before:])), 20)
            if self.was_spoken(pattern):
                return
        self.fail(f"no {pattern}")

    def test_an_instance_is_found_and_stopped(self):
        self.addCleanup(lambda: print(*self.utterances(), sep="\n"))
        self.expect_speech("Finished loading|User.*entry")
        self.tab_to("Password")
        self.keys("key", "shift+Tab")
        self.expect_speech("User.*entry")
        self.keys("type", "admin\twrong\n")
        self.expect_speech("wrong user name or password")
        self.keys("key", "ctrl+a")
        self.keys("type", f"{PASSWORD}\n")
        self.expect_speech("Overview")
        self.tab_to("^Instances.*link")
        self.keys("key", "Return")
        self.expect_speech("Instances.*heading")
        self.tab_to("web1.*link")
        self.keys("key", "Return")
        self.expect_speech("Page: web1")
        self.tab_to("Stop.*button")
        self.keys("key", "Return")
        self.expect_speech("This is the plan")
        self.tab_to("Stop.*button")
        self.expect_speech("web1.*is interrupted")
        self.keys("key", "Return")
        self.expect_speech("success")
        self.assertEqual(self.api.get("/3/instances/web1")["status"], "stopped")
