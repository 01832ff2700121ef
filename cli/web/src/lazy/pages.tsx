import { Title } from "../components/layout";
import { Account } from "../pages/accounts/account";
import { ProjectPage, Projects } from "../pages/accounts/projects";
import { Users } from "../pages/accounts/users";
import { Repositories, RepositoryPage } from "../pages/backups/repositories";
import { Balance } from "../pages/balance";
import { Bin } from "../pages/bin";
import { Console } from "../pages/console/page";
import { GroupPage, Groups } from "../pages/groups";
import { ClusterHistory } from "../pages/history";
import { Images } from "../pages/images";
import { InstancePage } from "../pages/instance/page";
import { JobPage, Jobs } from "../pages/jobs/pages";
import { NetworkPage, Networks } from "../pages/networks/networks";
import { NodePage, Nodes } from "../pages/nodes/pages";
import { Notifications } from "../pages/notifications/page";
import { Storage } from "../pages/storage";
import { WorkflowPage, Workflows } from "../pages/workflows";
import type { Route } from "../routes";

export function OtherPage({ parts: [section, name, detail] }: Route) {
  switch (section) {
    case "instances":
      if (detail === "serial" || detail === "display") return <Console name={name} kind={detail} />;
      return <InstancePage name={name} tab={detail} />;
    case "nodes":
      return name ? <NodePage name={name} /> : <Nodes />;
    case "jobs":
      return name ? <JobPage id={Number(name)} /> : <Jobs />;
    case "workflows":
      return name ? <WorkflowPage id={Number(name)} /> : <Workflows />;
    case "backups":
      return name ? <RepositoryPage name={name} instance={detail} /> : <Repositories />;
    case "projects":
      return name ? <ProjectPage name={name} /> : <Projects />;
    case "balance":
      return <Balance initialGroup={name} />;
    case "storage":
      return <Storage />;
    case "bin":
      return <Bin />;
    case "images":
      return <Images />;
    case "networks":
      return name ? <NetworkPage name={name} /> : <Networks />;
    case "groups":
      return name ? <GroupPage name={name} /> : <Groups />;
    case "history":
      return <ClusterHistory />;
    case "notifications":
      return <Notifications />;
    case "users":
      return <Users />;
    case "account":
      return <Account />;
    default:
      return <Title text="This page does not exist" />;
  }
}
