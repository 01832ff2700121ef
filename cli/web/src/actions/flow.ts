// form → plan → sent. An action without a form starts with its plan, and one that is not a job has none.
import { useEffect, useState } from "react";
import type { FieldValues } from "react-hook-form";
import { hasPlan } from "../api/client";
import { useJobs } from "../api/jobs";
import { reloadAll } from "../api/queries";
import type { Plan } from "../api/types";
import { overallStatus } from "../components/progress";
import type { Action } from "./action";
import { type Batch, isSubmitted, planAll, requestsOf, submitAll } from "./requests";

type Stage =
  | { name: "form" }
  | ({ name: "plan" } & Batch<Plan>)
  | { name: "sent"; values: FieldValues; answers: unknown[]; refusals: string[] };

export function useFlow(action: Action) {
  const [stage, setStage] = useState<Stage>({ name: "form" });
  const [uploadedShare, setUploadedShare] = useState<number>();
  const [closing] = useState(() => new AbortController());
  useEffect(() => () => closing.abort(), [closing]);

  const needsPlan =
    stage.name === "form" && hasPlan(action.id) && !action.transfer && !action.isRoutine;

  async function nextStage(values: FieldValues): Promise<Stage> {
    if (needsPlan) return { name: "plan", ...(await planAll(action, requestsOf(action, values))) };

    if (action.transfer) {
      const transfer = action.transfer(values, {
        signal: closing.signal,
        onProgress: setUploadedShare,
      });
      const answer = await transfer.finally(() => setUploadedShare(undefined));
      return { name: "sent", values, answers: [answer], refusals: [] };
    }

    const requests =
      stage.name === "plan"
        ? stage.accepted.map(({ request }) => request)
        : requestsOf(action, values);
    const { accepted, refusals } = await submitAll(action, requests);
    return { name: "sent", values, answers: accepted.map(({ answer }) => answer), refusals };
  }

  const jobIds =
    stage.name === "sent" ? stage.answers.filter(isSubmitted).map(({ job }) => job) : [];
  const jobs = useJobs(jobIds);
  const hasEnded =
    stage.name === "sent" && (!jobIds.length || !!jobs.data?.every((job) => job.ended));
  const hasSucceeded = hasEnded && overallStatus(jobs.data ?? []) === "success";

  useEffect(() => {
    if (hasEnded) reloadAll();
  }, [hasEnded]);

  return {
    stage,
    needsPlan,
    uploadedShare,
    jobIds,
    jobs,
    hasFailed: hasEnded && !hasSucceeded,
    success: hasSucceeded ? { values: stage.values, answer: stage.answers[0] } : undefined,
    advance: async (values: FieldValues) => setStage(await nextStage(values)),
    back: () => setStage({ name: "form" }),
  };
}
