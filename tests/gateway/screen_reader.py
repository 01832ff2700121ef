"""The web interface by keyboard, with what Orca says. It needs the packages orca, xvfb, xdotool, openbox and dbus-x11."""

import os
import re
import subprocess

from rig import PASSWORD, Rig, run, until

FOCUSED = r"tab \|.*(link|button|entry|password text|box|document web)"


class ScreenReader(Rig):
    def start(self, *words, **options):
        process = subprocess.Popen([str(it) for it in words], env=self.env, stderr=subprocess.DEVNULL, **options)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def setUp(self):
        self.api.create("web1")
        self.env = {**os.environ, "HOME": str(self.work), "ACCESSIBILITY_ENABLED": "1", "PYTHONUNBUFFERED": "1"}
        first_line = lambda *words: self.start(*words, stdout=subprocess.PIPE, text=True).stdout.readline().strip()
        self.env["DISPLAY"] = ":" + first_line("Xvfb", "-displayfd", 1, "-screen", 0, "1280x900x24")
        self.env["DBUS_SESSION_BUS_ADDRESS"] = first_line("dbus-daemon", "--session", "--print-address")
        self.start("openbox")
        # There is no sound card.
        (self.work / ".libao").write_text("default_driver=null\n")
        (self.work / "speechd.conf").write_text('AudioOutputMethod "libao"\nAddModule "espeak-ng" "sd_espeak-ng" ""\n')
        self.env["SPEECHD_ADDRESS"] = f"unix_socket:{self.work}/speech"
        self.start("speech-dispatcher", "-s", "-t", 0, "-C", self.work, "-S", self.work / "speech", stdout=subprocess.DEVNULL)
        until("it can speak", (self.work / "speech").exists)
        # On a terminal, Orca writes each line at once.
        self.log, self.heard = self.work / "orca.log", 0
        self.log.touch()
        self.start("script", "-qfc", "orca --debug-file /dev/tty", self.log, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
        self.hear("Screen reader on")
        self.start("chromium", "--no-sandbox", "--test-type", "--ignore-certificate-errors", "--force-renderer-accessibility",
                   "--no-first-run", "--disable-background-networking", f"--app={self.api.url}")

    def said(self):
        return re.findall(r"SPEECH OUTPUT: '(.*?)' ?(?:voice=|\{|$)", self.log.read_text(errors="replace"), re.M)

    def is_said(self, pattern):
        said = self.said()
        found = next((n for n in range(self.heard, len(said)) if re.search(pattern, said[n])), None)
        self.heard = self.heard if found is None else found + 1
        return found is not None

    def hear(self, pattern):
        until(f"Orca says {pattern}", lambda: self.is_said(pattern), 20)

    def keys(self, *words):
        run("xdotool", *words, env=self.env)

    def tab_to(self, pattern):
        for _ in range(30):
            before = len(self.said())
            self.keys("key", "Tab")
            until("Orca names what has the focus", lambda: re.search(FOCUSED, "|".join(self.said()[before:])), 20)
            if self.is_said(pattern):
                return
        self.fail(f"no {pattern}")

    def test_an_instance_is_found_and_stopped(self):
        self.addCleanup(lambda: print(*self.said(), sep="\n"))
        self.hear("Finished loading|User.*entry")
        self.tab_to("Password")
        self.keys("key", "shift+Tab")
        self.hear("User.*entry")
        self.keys("type", "admin\twrong\n")
        self.hear("wrong user name or password")
        self.keys("key", "ctrl+a")
        self.keys("type", f"{PASSWORD}\n")
        self.hear("Overview")
        self.tab_to("^Instances.*link")
        self.keys("key", "Return")
        self.hear("Instances.*heading")
        self.tab_to("web1.*link")
        self.keys("key", "Return")
        self.hear("Page: web1")
        self.tab_to("Stop.*button")
        self.keys("key", "Return")
        self.hear("This is the plan")
        self.tab_to("Stop.*button")
        self.hear("web1.*is interrupted")
        self.keys("key", "Return")
        self.hear("success")
        self.assertEqual(self.api.get("/3/instances/web1")["status"], "ADMIN_down")
