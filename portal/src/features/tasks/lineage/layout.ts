/**
 * A layered drawing of a lineage. The subject is in the top row, and each vertex is below all that were made from it.
 * An edge that skips rows gets a narrow lane in each, so that it never passes behind a box. Lengths are in pixels.
 */

import type { Graph, Vertex } from './graph';

export const BOX = { width: 196, height: 60 };
const LANE_WIDTH = 4;
const COLUMN_GAP = 20;
const ROW_GAP = 40;

export interface Layout {
  width: number;
  height: number;
  /** In reading order. */
  boxes: { vertex: Vertex; left: number; top: number }[];
  /** Each SVG path leads from a source up to what was made from it. */
  edges: { from: string; to: string; path: string }[];
}

/** The row of each vertex: the length of the longest path from the subject. */
function rowsOf({ vertices, sources }: Graph): Map<string, number> {
  // The reverse of a depth-first post-order has each vertex before its sources. Skipping other edges breaks any cycle.
  const unvisited = new Set(vertices.map(({ id }) => id));
  const order: string[] = [];
  function visit(id: string): void {
    if (!unvisited.delete(id)) return;
    sources.get(id)?.forEach(visit);
    order.unshift(id);
  }
  vertices.forEach(({ id }) => visit(id));

  const rows = new Map(order.map((id) => [id, 0]));
  for (const [position, id] of order.entries()) {
    const below = (rows.get(id) ?? 0) + 1;
    const later = sources.get(id)?.filter((source) => order.includes(source, position + 1)) ?? [];
    later.forEach((source) => rows.set(source, Math.max(rows.get(source) ?? 0, below)));
  }
  return rows;
}

/** The ids in each row, from left to right. An id in another row than its own is a lane. */
function slotsOf({ vertices, sources }: Graph, rows: Map<string, number>): string[][] {
  const slots: string[][] = [];
  let current = vertices.slice(0, 1).map(({ id }) => id);

  while (current.length > 0) {
    const row = slots.push(current) - 1;
    const below = current.flatMap((id) => (rows.get(id) === row ? (sources.get(id) ?? []) : [id]));
    current = [...new Set(below)].filter((id) => (rows.get(id) ?? 0) > row);
  }
  return slots;
}

export function layOut(graph: Graph): Layout {
  const rows = rowsOf(graph);
  const slots = slotsOf(graph, rows);
  const topOf = (row: number): number => row * (BOX.height + ROW_GAP);
  const slotWidth = (id: string, row: number): number => (rows.get(id) === row ? BOX.width : LANE_WIDTH);

  const widths = slots.map((ids, row) => ids.reduce((sum, id) => sum + slotWidth(id, row) + COLUMN_GAP, -COLUMN_GAP));
  const width = Math.max(...widths);
  const centres = slots.map((ids, row) => {
    const found = new Map<string, number>();
    let left = (width - (widths[row] ?? 0)) / 2;
    for (const id of ids) {
      found.set(id, left + slotWidth(id, row) / 2);
      left += slotWidth(id, row) + COLUMN_GAP;
    }
    return found;
  });
  const centreOf = (id: string, row: number): number => centres[row]?.get(id) ?? 0;

  function pathOf(from: string, fromRow: number, to: string, toRow: number): string {
    let path = `M ${centreOf(from, fromRow)} ${topOf(fromRow)}`;
    for (let row = fromRow - 1; row >= toRow; row -= 1) {
      const start = centreOf(from, row + 1);
      const end = centreOf(row === toRow ? to : from, row);
      const bottom = topOf(row) + BOX.height;
      const middle = bottom + ROW_GAP * 0.6;

      // The straight end keeps the arrowhead upright.
      path += ` C ${start} ${middle} ${end} ${middle} ${end} ${bottom + 9} V ${row === toRow ? bottom : topOf(row)}`;
    }
    return path;
  }

  const boxes: Layout['boxes'] = [];
  const edges: Layout['edges'] = [];
  for (const vertex of graph.vertices) {
    const row = rows.get(vertex.id) ?? 0;
    boxes.push({ vertex, left: centreOf(vertex.id, row) - BOX.width / 2, top: topOf(row) });

    for (const from of graph.sources.get(vertex.id) ?? []) {
      const fromRow = rows.get(from) ?? 0;
      if (fromRow > row) edges.push({ from, to: vertex.id, path: pathOf(from, fromRow, vertex.id, row) });
    }
  }

  boxes.sort((one, other) => one.top - other.top || one.left - other.left);
  return { width, height: topOf(slots.length) - ROW_GAP, boxes, edges };
}
