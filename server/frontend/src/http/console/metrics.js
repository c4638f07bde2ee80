// What /metrics says, in Prometheus' text format, and what follows from two readings of it: rates and quantiles.

const LINE = /^(\w+)(?:\{(.*)\})? (\S+)/;
const LABEL = /(\w+)="((?:[^"\\]|\\.)*)"/g;

/** All series, by their names. */
export function parse(text) {
  const series = new Map();
  for (const line of text.split('\n')) {
    const [, name, labels = '', value] = LINE.exec(line) ?? [];
    if (!name) continue;
    if (!series.has(name)) series.set(name, []);
    const pairs = Array.from(labels.matchAll(LABEL), ([, label, text]) => [label, text]);
    series.get(name).push({ labels: Object.fromEntries(pairs), value: Number(value) });
  }
  return series;
}

/** Those of a name that have all of these labels. */
function select(reading, name, labels = {}) {
  const wanted = Object.entries(labels);
  return (reading.get(name) ?? []).filter((one) => wanted.every(([label, text]) => one.labels[label] === text));
}

/** Their sum; null where there are none. */
export function total(reading, name, labels) {
  const found = select(reading, name, labels);
  return found.length === 0 ? null : found.reduce((sum, one) => sum + one.value, 0);
}

/** How much a counter grew each second. A member that was started again counts from zero: then it is not known. */
export function rate(before, now, name, labels) {
  const grown = total(now.metrics, name, labels) - total(before.metrics, name, labels);
  return grown < 0 ? null : (grown * 1000) / (now.at - before.at);
}

/** The value below which this part of what a histogram saw in between lies; null where it saw nothing. */
export function quantile(part, before, now, name, labels) {
  const bounds = new Map();
  const add = (reading, sign) => {
    for (const { labels: { le }, value } of select(reading, `${name}_bucket`, labels)) {
      const bound = le === '+Inf' ? Infinity : Number(le);
      bounds.set(bound, (bounds.get(bound) ?? 0) + sign * value);
    }
  };
  add(now.metrics, 1);
  add(before.metrics, -1);
  const sorted = [...bounds].sort(([one], [other]) => one - other);
  const seen = sorted.at(-1)?.[1] ?? 0;
  if (seen <= 0) return null;
  let [lowest, below] = [0, 0];
  for (const [bound, count] of sorted) {
    // Evenly spread between two bounds, as Prometheus takes it; beyond the last one nothing is known.
    if (count >= part * seen) {
      return bound === Infinity ? lowest : lowest + ((bound - lowest) * (part * seen - below)) / (count - below);
    }
    [lowest, below] = [bound, count];
  }
  return lowest;
}
