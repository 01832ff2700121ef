import { QueryClientProvider } from "@tanstack/react-query";
import { useEffect, useState } from "react";
import { createRoot } from "react-dom/client";
import { SESSION_CHANGED, call, messageOf } from "./api/client";
import { queryClient } from "./api/queries";
import type { Session } from "./api/types";
import { Problem } from "./components/loading";
import { Frame } from "./frame/frame";
import { Login } from "./pages/login";
import { preloadPage } from "./routes";
import { SessionContext } from "./session";

const firstSession = call("get_session", {}).then(async (session) => {
  if (session.user) await preloadPage();
  return session;
});

function App() {
  const [session, setSession] = useState<Session>();
  const [error, setError] = useState<string>();

  useEffect(() => {
    const show = (answer: Promise<Session>) =>
      answer.then(setSession, (error) => setError(messageOf(error)));
    show(firstSession);
    addEventListener(SESSION_CHANGED, () => show(call("get_session", {})));
  }, []);

  if (!session) return <Problem text={error} />;
  if (!session.user) return <Login hasOidc={session.has_oidc} onLogin={setSession} />;
  return (
    <SessionContext value={session}>
      <QueryClientProvider client={queryClient}>
        <Frame />
      </QueryClientProvider>
    </SessionContext>
  );
}

document.documentElement.style.colorScheme = localStorage.getItem("scheme") ?? "";
createRoot(document.getElementById("app")!).render(<App />);
