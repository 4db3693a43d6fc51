import "./queues.css";
import { param } from "../../route.js";
import { QueueList } from "./list.js";
import { QueueDetails } from "./queue.js";

export function QueuesPage() {
  const name = param("name");
  return name === "" ? <QueueList /> : <QueueDetails key={name} name={name} />;
}
