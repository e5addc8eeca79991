// Sums and percentiles of the application's metrics. monitor.proto describes a series.

// seriesOf returns the series of all nodes by metric. Each knows how long its node has measured.
export function seriesOf(nodes) {
  const all = nodes.flatMap((n) => n.series.map((s) => ({...s, seconds: n.seconds})));
  return (metric, labels) => where(all, {metric, ...labels});
}

export const where = (list, labels) => list.filter((s) => Object.entries(labels).every(([label, value]) => s[label] === value));

// groups splits a list by some labels, and returns pairs of those labels and their series, sorted by the labels.
export function groups(list, ...labels) {
  const byKey = Map.groupBy(list, (s) => JSON.stringify(labels.map((label) => s[label])));
  return [...byKey.keys()].sort().map((key) => byKey.get(key)).map((group) => [Object.fromEntries(labels.map((label) => [label, group[0][label]])), group]);
}

const add = (numbers) => numbers.reduce((sum, n) => sum + n, 0);
const within = (s, interval, i) => interval === undefined || s.intervals[i] === interval;
const countOf = (s, interval) => add(s.counts.filter((_, i) => within(s, interval, i)));

// These functions cover the whole period, unless they are given an interval.
export const total = (list) => add(list.map((s) => countOf(s)));
export const perSecond = (list, interval) => add(list.map((s) => countOf(s, interval) / ((interval ? s.seconds[interval] : add(s.seconds)) || Infinity)));

// percentile returns the middle of a bucket in seconds, or NaN if there are no durations.
export function percentile(list, share, interval) {
  const buckets = [];
  for (const s of list) {
    s.buckets.forEach((bucket, i) => { if (within(s, interval, i)) buckets[bucket] = (buckets[bucket] ?? 0) + s.counts[i]; });
  }
  let left = share * add(buckets);
  const bucket = buckets.findIndex((n) => n > 0 && (left -= n) <= 0);
  return bucket < 0 ? NaN : 2 ** ((bucket + 0.5) / 4 - 14);
}
