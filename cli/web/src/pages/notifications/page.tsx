import { AdminButton } from "../../actions/host";
import { useApi } from "../../api/queries";
import type { Incident, Receiver, Silence } from "../../api/types";
import { Section, Title } from "../../components/layout";
import { Await } from "../../components/loading";
import { Badge } from "../../components/status";
import { type Column, Table } from "../../components/table";
import { commas, count, dateTime } from "../../format";
import { SEVERITIES, addReceiver, changeReceiver, removeReceiver, testReceiver } from "./receivers";
import { describeSilence, endSilence, startSilence } from "./silences";

const INCIDENTS: Column<Incident>[] = [
  { title: "Problem", cell: (row) => row.summary },
  {
    title: "Severity",
    phone: "beside-name",
    cell: ({ severity }) => <Badge tone={severity === "error" ? "bad" : "warn"}>{severity}</Badge>,
  },
  { title: "Object", phone: "untitled", value: (row) => row.object },
  { title: "Code", phone: "untitled", value: (row) => row.code },
  { title: "Since", value: (row) => row.since, cell: (row) => dateTime(row.since) },
];

const RECEIVERS: Column<Receiver>[] = [
  { title: "Name", value: (row) => row.name },
  { title: "Kind", phone: "untitled", cell: (row) => commas([row.kind, ...row.mail_to]) },
  {
    title: "Gets",
    cell: (row) => commas([SEVERITIES[row.severity], ...row.tags.map((tag) => `tag ${tag}`)]),
  },
  {
    title: "Waiting",
    cell: (row) => (
      <>
        {count(row.queued, "message")}{" "}
        {row.failure && <small className="error">{row.failure}</small>}
      </>
    ),
  },
];

const SILENCES: Column<Silence>[] = [
  { title: "Applies to", cell: describeSilence },
  { title: "Until", cell: (row) => dateTime(row.until) },
];

const receiverControls = (receiver: Receiver) => (
  <>
    <AdminButton action={testReceiver(receiver.name)} />
    <AdminButton action={changeReceiver(receiver)} />
    <AdminButton action={removeReceiver(receiver.name)} />
  </>
);

export const Notifications = () => (
  <>
    <Title text="Notifications" />
    <Await loaded={useApi("get_notifications", {})}>
      {({ incidents, receivers, silences }) => (
        <>
          <Section title="Receivers" controls={<AdminButton action={addReceiver} />}>
            <Table
              name="Receivers"
              rows={receivers}
              columns={RECEIVERS}
              controls={receiverControls}
              empty="There are no receivers, so nobody is told about problems."
            />
          </Section>
          <Section title="Silences" controls={<AdminButton action={startSilence} />}>
            <Table
              name="Silences"
              rows={silences}
              columns={SILENCES}
              controls={(row) => <AdminButton action={endSilence(row)} />}
            />
          </Section>
          <Section title="Open incidents">
            <Table name="Open incidents" rows={incidents} columns={INCIDENTS} />
          </Section>
        </>
      )}
    </Await>
  </>
);
