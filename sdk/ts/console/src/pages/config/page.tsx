import "./config.css";
import { param } from "../../route.js";
import { Document } from "./document.js";
import { Documents } from "./documents.js";

export function ConfigPage() {
  const name = param("name");
  return name === "" ? <Documents /> : <Document key={name} name={name} />;
}
