import "./services.css";
import { param } from "../../route.js";
import { ServiceList } from "./list.js";
import { ServiceDetails } from "./service.js";

export function ServicesPage() {
  const name = param("name");
  return name === "" ? <ServiceList /> : <ServiceDetails key={name} name={name} />;
}
