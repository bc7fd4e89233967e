/** Places regions so that west is left and north is up, and no two labels overlap. Distances are not to scale. */

export interface Point {
  x: number;
  y: number;
}

export interface Box extends Point {
  width: number;
  height: number;
}

/** The room that a region takes, around the centre of its ring. */
const NODE = { width: 116, above: 30, below: 66 };
/** Regions sit on the dots of the background. */
export const GRID = 16;
/** More regions than this need the whole width, and a plainer drawing. */
export const CROWD = 12;
const PADDING = 12;

export function boxOf({ x, y }: Point): Box {
  return { x: x - NODE.width / 2, y: y - NODE.above, width: NODE.width, height: NODE.above + NODE.below };
}

export function overlap(a: Box, b: Box): boolean {
  return a.x < b.x + b.width && b.x < a.x + a.width && a.y < b.y + b.height && b.y < a.y + a.height;
}

/** Maps values to 0..1 mostly by rank, so that one distant region does not squeeze the others together. */
function spread(values: number[]): (value: number) => number {
  const sorted = [...new Set(values)].sort((a, b) => a - b);
  const [min = 0, max = 0] = [sorted[0], sorted.at(-1)];
  return (value) =>
    min === max ? 0.5 : (0.75 * sorted.indexOf(value)) / (sorted.length - 1) + (0.25 * (value - min)) / (max - min);
}

/** Where each region would like to be, from 0 to 1. Those without coordinates stand on a circle. */
function targets(places: (Point | undefined)[]): Point[] {
  const known = places.filter((place) => place !== undefined);
  const [across, up] = [spread(known.map(({ x }) => x)), spread(known.map(({ y }) => y))];
  return places.map((place, index) => {
    if (place) return { x: across(place.x), y: 1 - up(place.y) };
    const [angle, radius] = [(2 * Math.PI * index) / places.length, places.length > 1 ? 0.5 : 0];
    return { x: 0.5 - radius * Math.cos(angle), y: 0.5 - radius * Math.sin(angle) };
  });
}

function gridLines(from: number, to: number): number[] {
  const first = Math.ceil(from / GRID);
  return Array.from({ length: Math.max(1, Math.floor(to / GRID) - first + 1) }, (_, index) => (first + index) * GRID);
}

/** From north to south, gives each region the free dot nearest to its target. Fails if there is none. */
function pack(wanted: Point[], width: number, height: number): Point[] | undefined {
  const xs = gridLines(NODE.width / 2, width - NODE.width / 2);
  const ys = gridLines(NODE.above + PADDING, height - NODE.below - PADDING);
  const inset = wanted.length > CROWD ? 0 : Math.max(0, (width - 480) / 8);
  const between = (lines: number[], share: number, margin: number): number =>
    (lines[0] ?? 0) + margin + share * ((lines.length - 1) * GRID - 2 * margin);
  let free = xs.flatMap((x) => ys.map((y) => ({ x, y })));
  const placed: Point[] = [];
  for (const [index, share] of [...wanted.entries()].sort(([, a], [, b]) => a.y - b.y)) {
    const [x, y] = [between(xs, share.x, inset), between(ys, share.y, 0)];
    const distance = (dot: Point): number => (dot.x - x) ** 2 + (dot.y - y) ** 2;
    if (free.length === 0) return undefined;
    const best = free.reduce((a, b) => (distance(b) < distance(a) ? b : a));
    free = free.filter((dot) => !overlap(boxOf(dot), boxOf(best)));
    placed[index] = best;
  }
  return placed;
}

/** `places` have the longitude as `x` and the latitude as `y`. The drawing grows from `heightMin` until all fit. */
export function layOut(
  places: (Point | undefined)[],
  width: number,
  heightMin: number,
): { points: Point[]; height: number } {
  const wanted = targets(places);
  for (let height = heightMin; ; height = Math.ceil(height * 1.1)) {
    const points = pack(wanted, width, height);
    if (points) return { points, height };
  }
}

export interface Arc {
  path: string;
  at: (share: number) => Point;
}

/** A gentle curve, which bends upwards so that it avoids the labels below the rings. */
export function arc(from: Point, to: Point): Arc {
  const [dx, dy] = [to.x - from.x, to.y - from.y];
  const bend = dx < 0 ? -0.2 : 0.2;
  const control = { x: from.x + dx / 2 + dy * bend, y: Math.max(0, from.y + dy / 2 - dx * bend) };
  const along = (axis: keyof Point, t: number): number =>
    (1 - t) ** 2 * from[axis] + 2 * t * (1 - t) * control[axis] + t ** 2 * to[axis];
  return {
    path: `M${from.x} ${from.y}Q${control.x} ${control.y} ${to.x} ${to.y}`,
    at: (share) => ({ x: along('x', share), y: along('y', share) }),
  };
}

/** A box on the curve, near its middle, that overlaps none of `taken`. */
export function labelOn(curve: Arc, width: number, height: number, taken: Box[]): Box | undefined {
  return [0.5, 0.58, 0.42, 0.66, 0.34, 0.74, 0.82]
    .map(curve.at)
    .map(({ x, y }) => ({ x: x - width / 2, y: y - height / 2, width, height }))
    .find((box) => box.x >= 0 && box.y >= 0 && !taken.some((other) => overlap(box, other)));
}
