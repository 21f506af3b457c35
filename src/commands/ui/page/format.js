// Numbers and times as text.

export const whole = new Intl.NumberFormat("en", { maximumFractionDigits: 0 }).format;
export const money = new Intl.NumberFormat("en", { minimumFractionDigits: 2, maximumFractionDigits: 2 }).format;
export const rough = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 }).format;
export const precise = new Intl.NumberFormat("en", { maximumSignificantDigits: 7 }).format;
export const byName = new Intl.Collator("en", { numeric: true }).compare;

/** @type {(number: number, noun: string) => string} */
export const count = (number, noun) => `${whole(number)} ${noun}${number === 1 ? "" : "s"}`;

/** @param {number} number */
export function bytes(number) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, number)) / 10));
  return `${rough(number / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

/** @param {number} ms */
export function duration(ms) {
  const seconds = Math.max(0, ms / 1000);
  if (seconds < 120) return `${Math.floor(seconds)} s`;
  if (seconds < 7200) return `${whole(seconds / 60)} min`;
  return seconds < 172800 ? `${whole(seconds / 3600)} h` : `${whole(seconds / 86400)} days`;
}

/** @param {number} time */
export const age = (time) => duration(Date.now() - time);

/** Parses a quantity of Kubernetes, such as `250m` or `2Gi`; NaN if it is none. */
export function quantity(text = "") {
  const [, number, prefix, binary] = /^(.+?)(?:([numkKMGTPE])(i)?)?$/.exec(text) ?? [];
  return Number(number) * (binary ? 1024 : 1000) ** ("num kMGTPE".indexOf(prefix?.replace("K", "k") ?? " ") - 3);
}
