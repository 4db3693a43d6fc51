// Formats numbers and times consistently across pages.
import type { Duration, Timestamp } from "@bufbuild/protobuf/wkt";

const whole = new Intl.NumberFormat("en");
const short = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const small = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });

/** count formats an exact number: 12,345. */
export function count(n: number | bigint): string {
  return whole.format(n);
}

/** counted formats a count with its noun: 1 key, 2 keys. */
export function counted(n: number | bigint, one: string, many = `${one}s`): string {
  return `${count(n)} ${Number(n) === 1 ? one : many}`;
}

/** about formats a rounded number for rates and axes: 0.4, 12.3K. */
export function about(n: number | bigint): string {
  return (n < 10 ? small : short).format(n);
}

/** size formats a number of bytes: 1.5 MiB. */
export function size(bytes: number | bigint): string {
  const n = Number(bytes);
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, n)) / 10));
  const scaled = n / 1024 ** power;
  return `${scaled < 10 ? small.format(scaled) : Math.round(scaled)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

/** span formats a duration in its two largest units: 3 min 20 s. */
export function span(ms: number): string {
  const s = Math.max(0, Math.round(ms / 1000));
  const parts = [`${Math.floor(s / 86400)} d`, `${Math.floor(s / 3600) % 24} h`, `${Math.floor(s / 60) % 60} min`, `${s % 60} s`];
  const said = (part: string) => !part.startsWith("0 ");
  const first = parts.findIndex(said);
  return first < 0
    ? "0 s"
    : parts
        .slice(first, first + 2)
        .filter(said)
        .join(" ");
}

/** msOf converts an API timestamp to Unix milliseconds, or a duration to milliseconds. */
export function msOf(time: Timestamp | Duration): number {
  return Number(time.seconds) * 1000 + time.nanos / 1e6;
}

const two = (n: number) => String(n).padStart(2, "0");

/** clock formats the time of day in the browser's time zone: 14:03:27. */
export function clock(ms: number): string {
  const at = new Date(ms);
  return `${two(at.getHours())}:${two(at.getMinutes())}:${two(at.getSeconds())}`;
}

/** moment formats the date and time in the browser's time zone: 2026-03-01 14:03:27. */
export function moment(ms: number): string {
  const at = new Date(ms);
  return `${at.getFullYear()}-${two(at.getMonth() + 1)}-${two(at.getDate())} ${clock(ms)}`;
}
