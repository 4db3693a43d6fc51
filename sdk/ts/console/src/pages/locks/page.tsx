import "./locks.css";
import { param } from "../../route.js";
import { LockList } from "./list.js";
import { LockDetails } from "./lock.js";

export function LocksPage() {
  const name = param("name");
  return name === "" ? <LockList /> : <LockDetails key={name} name={name} />;
}
