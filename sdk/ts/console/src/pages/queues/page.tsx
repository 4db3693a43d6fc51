import "./queues.css";
import { param } from "../../route.js";
import { JobDetails } from "./job.js";
import { QueueList } from "./list.js";
import { QueueDetails } from "./queue.js";

export function QueuesPage() {
  const name = param("name");
  if (name !== "" && param("job") !== "") {
    return <JobDetails queue={name} id={param("job")} />;
  }
  return name === "" ? <QueueList /> : <QueueDetails key={name} name={name} />;
}
