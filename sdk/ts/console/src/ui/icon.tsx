/** SVG paths on a 20 by 20 grid. */
const paths = {
  keys: "M3 13.5a3.5 3.5 0 1 0 7 0a3.5 3.5 0 0 0-7 0M9 11l7.5-7.5M14 6l2.5 2.5M11.5 8.5l2 2",
  queues: "M3 6v8M7 6v8M11 6v8M14 10h4M16 7.5l2.5 2.5l-2.5 2.5",
  locks: "M4.5 9h11v8h-11zM7 9V6a3 3 0 0 1 6 0v3M10 12v2",
  services: "M7.5 2.5h5v4h-5zM2 13.5h5v4H2zM13 13.5h5v4h-5zM10 6.5V10M4.5 13.5V10h11v3.5",
  config: "M3 6h7M14 6h3M3 14h3M10 14h7M10 6a2 2 0 1 0 4 0a2 2 0 0 0-4 0M6 14a2 2 0 1 0 4 0a2 2 0 0 0-4 0",
  schedules: "M3 4.5h14V17H3zM3 8.5h14M7 2.5v3M13 2.5v3",
  triggers: "M11 2.5 4 11.5h5.5l-.5 6 7-9h-5.5z",
  usage: "M3 3v14h14M7 13.5V10M11 13.5V6M15 13.5v-5",
  top: "M3 4.5h14M3 10h9M3 15.5h4",
  namespaces: "M10 2.5l7.5 4l-7.5 4l-7.5-4zM2.5 10l7.5 4l7.5-4M2.5 13.5l7.5 4l7.5-4",
  "api-keys": "M2.5 4.5h15v11h-15zM5 10a2 2 0 1 0 4 0a2 2 0 0 0-4 0M9 10h6M13.5 10v2",
  audit: "M4.5 2.5h11v15h-11zM7.5 6.5h5M7.5 10h5M7.5 13.5h3",
  network: "M10 2.5l6.5 2.5v5c0 3.5-2.5 6-6.5 7.5c-4-1.5-6.5-4-6.5-7.5V5zM7.5 10l2 2l3.5-4",
  sso: "M7 6.5a3 3 0 1 0 6 0a3 3 0 0 0-6 0M4 17a6 5 0 0 1 12 0",
  status: "M2 10.5h3.5L8 4l4 12l2.5-5.5H18",
  menu: "M3 5.5h14M3 10h14M3 14.5h14",
  map: "M3 3h5.5v5.5H3zM11.5 3H17v5.5h-5.5zM3 11.5h5.5V17H3zM11.5 11.5H17V17h-5.5z",
  tenants: "M4.5 6.5a3 3 0 1 0 6 0a3 3 0 0 0-6 0M2 17a5.5 5 0 0 1 11 0M13 3.7a3 3 0 0 1 0 5.6M15 12.5a5 5 0 0 1 3 4.5",
  good: "M4.5 10.5l3.5 3.5l7.5-8",
  warn: "M10 3l8 14H2zM10 8.5v3.5M10 14.5v.1",
  bad: "M7 2.5h6L17.5 7v6L13 17.5H7L2.5 13V7zM7.5 7.5l5 5M12.5 7.5l-5 5",
  busy: "M2.5 10a7.5 7.5 0 1 0 15 0a7.5 7.5 0 0 0-15 0M10 6v4l2.5 2",
  paused: "M7.5 5v10M12.5 5v10",
  leader: "M3.5 15.5h13l1-9l-4.5 3.5l-3-6l-3 6l-4.5-3.5z",
  folder: "M2.5 4.5h5l2 2h8v9.5h-15z",
  next: "M8 5l5 5l-5 5",
  previous: "M12 5l-5 5l5 5",
  arrow: "M3 10h14M12 5l5 5l-5 5",
  search: "M3 8.5a5.5 5.5 0 1 0 11 0a5.5 5.5 0 0 0-11 0M12.5 12.5L17 17",
  copy: "M7 7h10v10H7zM13 4.5V3H3v10h1.5",
  download: "M10 3v10M6 9l4 4l4-4M3.5 17h13",
  sun: "M6.5 10a3.5 3.5 0 1 0 7 0a3.5 3.5 0 0 0-7 0M10 2v1.5M10 16.5V18M2 10h1.5M16.5 10H18M4.3 4.3l1.1 1.1M14.6 14.6l1.1 1.1M4.3 15.7l1.1-1.1M14.6 5.4l1.1-1.1",
  moon: "M16.5 12A7 7 0 0 1 8 3.5a7 7 0 1 0 8.5 8.5",
  leave: "M8 3.5H3.5v13H8M8 10h9.5M14 6.5l3.5 3.5l-3.5 3.5",
} as const;

export type IconName = keyof typeof paths;

/** An Icon is hidden from screen readers, so it needs accompanying text or a label. */
export function Icon({ name }: { name: IconName }) {
  return (
    <svg class="icon" viewBox="0 0 20 20" aria-hidden="true">
      <path d={paths[name]} />
    </svg>
  );
}
