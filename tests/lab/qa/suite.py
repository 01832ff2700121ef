"""Runs tests of Ganeti 3.1's QA suite, which comes from Debian's package ganeti-testsuite.

The assertions stay as they are, but one that fails is noted and the test continues. A test passes if all its runs do; one
that sends no command and no request is not counted. A run succeeds if exactly the tests in `differences` fail.

  QA_LOG    file for every command and its output
  QA_ONLY   regular expression: run only these tests, and those that make the cluster and its instances
"""
import collections, contextlib, functools, importlib, json, os, re, subprocess, sys, tempfile, time, traceback
from pathlib import Path
from unittest import mock

HERE = Path(__file__).resolve().parent
DOMAIN = "gnt.example"
SUITE = "ganeti-testsuite ganeti-3.1 ganeti-os-noop"
TOOLS = """fping python3-bitarray python3-cffi-backend python3-cryptography python3-openssl python3-psutil python3-pycurl
           python3-pyinotify python3-pyparsing python3-simplejson python3-yaml""".split()
ALWAYS = r"TestClusterInit$|TestNodeAddAll|TestInstanceAdd(?!Os)|TestInstance(Remove|Shutdown|Startup)|Watcher"


def sh(script, **options):
    return subprocess.run(["bash", "-ec", script], check=True, **options)


def fetch():
    """Unpacks Ganeti from Debian 13, and what it imports from this machine's release. Returns their root."""
    cache = Path(sh(f". {HERE}/../environment; echo $dir", capture_output=True, text=True).stdout.strip(), "qa")
    if (cache / "done").exists():
        return cache / "debian"
    cache.mkdir(parents=True, exist_ok=True)
    sh(f"""mirror=$(apt-get download --print-uris ganeti-os-noop | sed "s/^'//; s,/pool/.*,,")
        mkdir -p apt/lists/partial
        echo "deb [target=Packages signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror trixie main" >apt/list
        apt="apt-get -qq -o APT::Sandbox::User=root"
        newer="$apt -o Dir::Etc::SourceList=$PWD/apt/list -o Dir::Etc::SourceParts=- -o Dir::State::Lists=$PWD/apt/lists -o Dir::Cache=$PWD/apt"
        $newer update; $newer download {SUITE}; $apt download {' '.join(TOOLS)}
        $apt download python3-pyasyncore 2>/dev/null || true
        for deb in *.deb; do dpkg -x "$deb" debian; done
        rm -r apt *.deb; touch done""", cwd=cache, stdout=sys.stderr)
    return cache / "debian"


class Suite:
    """Connects the suite to the nodes, and keeps the results. A subclass says how a command reaches a node."""

    def __init__(self, root, settings):
        self.report = os.fdopen(os.dup(1), "w")
        with open(os.environ.get("QA_LOG", os.devnull), "w") as log:
            os.dup2(log.fileno(), 1)
            if "QA_LOG" in os.environ:
                os.dup2(1, 2)
        self.sent, self.current = 0, "between tests"
        self.failures, self.counted = collections.defaultdict(list), set()
        share = f"{root}/usr/share/ganeti"
        sys.path[:0] = [f"{share}/3.1", f"{share}/testsuite", f"{share}/testsuite/qa", f"{root}/usr/lib/python3/dist-packages"]
        # The suite imports this module under two names.
        utils = sys.modules["qa_utils"] = importlib.import_module("qa.qa_utils")
        start, self.assert_command = utils.StartLocalCommand, utils.AssertCommand
        utils.StartLocalCommand = lambda words, **more: start(words, **{**more, "log_cmd": False, "pipesize": 1 << 20})
        utils.GetSSHCommand, utils.AssertCommand = self.counting(self.remote), self.command
        utils._AssertRetCode, utils._RaiseWithInfo = self.noting(utils._AssertRetCode), self.noting(utils._RaiseWithInfo)
        upload = utils.UploadData  # the out-of-band test hands it bytes, which fails on Python 3
        utils.UploadData = lambda node, data, **more: upload(node, os.fsdecode(data), **more)
        info = utils.GetObjectInfo  # without disks the suite cannot read Ganeti's own output either
        utils.GetObjectInfo = lambda words: [{**it, "Disks": it["Disks"] or []} for it in info(words)] if words[0] == "gnt-instance" else info(words)
        # A test of its own: if it gave up inside another one, the instance would be left behind.
        instances = importlib.import_module("qa_instance_utils")
        instances.CheckSsconfInstanceList = functools.partial(self.test, instances.CheckSsconfInstanceList)
        qa = self.qa = importlib.import_module("ganeti-qa")
        qa.RunTest, qa.RunTestBlock = self.test, self.guarded
        qa.pathutils.EXPORT_DIR, qa.pathutils.CLUSTER_CONF_FILE = "/srv/ganeti/export", os.devnull
        client = qa.rapi.client.GanetiRapiClient
        client._SendRequest = self.counting(client._SendRequest)
        settings = json.loads((HERE / "settings.json").read_text()) | settings
        settings["instances"] = [{"name": f"instance{number}.{DOMAIN}"} for number in range(1, 9)]
        with tempfile.NamedTemporaryFile("w") as file:
            print(json.dumps(settings), file=file, flush=True)
            qa.qa_config.Load(file.name)

    def command_line(self, node, line):
        raise NotImplementedError

    def remote(self, node, line, **_):
        line = re.sub(r"^{ (cat /etc/hosts) && (echo .*); }", r"{ \2 && \1; }", line)  # it expects the other names in DNS
        print(f"{node.split('.')[0]}# {line}")
        return ["timeout", "600", *self.command_line(node, line)]

    def command(self, words, *args, **more):
        return self.assert_command(words, *args, **more)

    def counting(self, send):
        def counted(*args, **more):
            self.sent += 1
            return send(*args, **more)
        return counted

    def note(self, text):
        print("NOTED", self.current, text)
        text = " ".join(text.replace("." + DOMAIN, "").split())
        self.failures[self.current].append(text if len(text) < 500 else f"{text[:250]} ... {text[-250:]}")

    def noting(self, assertion):
        def noted(*args):
            try:
                assertion(*args)
            except self.qa.qa_error.Error as error:
                if "== 'mygroup (" in str(error):  # the suite catches this one, and tries the other order
                    raise
                seen = sys._getframe(1).f_locals
                errors = "\n".join(re.findall("- ERROR.*", seen.get("stdout", "")))
                self.note(f"{error}: {seen.get('stderr') or errors or seen.get('stdout', '')}")
        return noted

    def guarded(self, function, *args, **more):
        try:
            return function(*args, **more)
        except Exception as error:
            traceback.print_exc(file=sys.stdout)
            self.note(f"stopped by {type(error).__name__}: {error}")

    def test(self, function, *args, **more):
        if not re.search(f"{ALWAYS}|{os.environ.get('QA_ONLY', '')}", function.__name__):
            return None
        name, sent = f"{function.__module__.split('qa_')[-1]}.{function.__name__}", self.sent
        print("====", time.strftime("%T"), name)
        uses = {node: node.use_count for node in self.qa.qa_config.GetAllNodes()}
        with mock.patch.object(self, "current", name):
            result = self.guarded(function, *args, **more)
        for node, count in uses.items():  # some tests keep their nodes, and then "another node" is the same one
            node._use_count = count
        if self.sent > sent:
            self.counted.add(name)
        return result

    def finish(self):
        """Prints the results, and returns the exit code."""
        lines = (HERE / "differences").read_text().splitlines()
        expected = {line.split()[0] for line in lines if line and not line.startswith("#")}
        passed = self.counted - set(self.failures)
        surprises = sorted(set(self.failures) - expected | passed & expected)
        with contextlib.redirect_stdout(self.report):
            print(*(f"ok   {name}" for name in sorted(passed)), sep="\n")
            for name, texts in sorted(self.failures.items()):
                print(f"FAIL {name}", *dict.fromkeys(texts), sep="\n       ")
            print(f"{self.sent} commands and requests\n{len(passed)} passed, {len(self.failures)} failed")
            print("Not as the file `differences` says:", ", ".join(surprises) or "none", flush=True)
        return int(bool(surprises) or not passed)
