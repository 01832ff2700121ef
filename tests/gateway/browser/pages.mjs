// Uses everything in the web interface. test_browser.py has made the cluster. The tests that begin
// with "task" are the 30 everyday tasks of an operator.
import "./pages/session.mjs";
import "./pages/instances.mjs";
import "./pages/hardware.mjs";
import "./pages/undo.mjs";
import "./pages/consoles.mjs";
import "./pages/images.mjs";
import "./pages/backups.mjs";
import "./pages/infrastructure.mjs";
import "./pages/accounts.mjs";
import "./pages/second-factor.mjs";
import "./pages/monitoring.mjs";
import "./pages/nodes.mjs";
