// The heading of a region on the map: its role, the effect of losing it, and its round-trip times.
import { msOf } from "../../format.js";
import { spell } from "../../text.js";
import { Badge, Name } from "../../ui/values.js";
import type { Region } from "./model.js";

function milliseconds(ms: number): string {
  return `${ms.toFixed(ms < 10 ? 1 : 0)} ms`;
}

export function RegionHead({ region: { name, told, preference } }: { region: Region }) {
  return (
    <div class="map-region-head">
      <div class="row">
        <h2 class="grow">{name === "" ? "No region" : ["Region ", <Name key="name" of={name} />]}</h2>
        {preference > 0 && <Badge>preferred #{preference}</Badge>}
        {told && (
          <Badge tone={told.survivesLoss ? "good" : "warn"}>{told.survivesLoss ? "loss is tolerated" : "loss is not tolerated"}</Badge>
        )}
      </div>
      {told && told.roundTrips.length > 0 && (
        <ul class="map-round-trips" aria-label="Round-trip times">
          {told.roundTrips.map(({ region, time }) => (
            <li key={region}>
              <b>{milliseconds(time ? msOf(time) : 0)}</b> {region === name ? "within the region" : ["to ", <Name key="to" of={region} />]}
            </li>
          ))}
        </ul>
      )}
      {told && !told.survivesLoss && <p>Without this region, {spell(told.reason)}.</p>}
    </div>
  );
}
