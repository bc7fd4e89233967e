/** The picture of what `causeway show` prints. Each box is a button, which shows its details next to the picture. */

import { keepPreviousData, useQuery } from '@tanstack/react-query';
import { Button } from 'antd';
import { useEffect, useId, useRef, useState, type ReactNode } from 'react';
import type { Schema } from '@/api/client';
import { texts } from '@/i18n';
import { Panel } from '@/ui/Page';
import { Loaded } from '@/ui/states';
import { TaskStatus } from '../task';
import { Details } from './Details';
import { readGraph, type Graph } from './graph';
import { kindOf, titleOf, words } from './labels';
import { BOX, layOut } from './layout';
import './lineage.css';

/** How many more boxes each step shows. A job that runs daily may have thousands of ancestors. */
const STEP = 40;

const t = texts({
  about: [
    'Each arrow points to what was made from its source. Choose a box for its details.',
    '箭头由来源指向其产物。选择方框可查看详情。',
  ],
  earlier: ['Show earlier steps', '显示更早的步骤'],
});

interface PictureProps {
  graph: Graph;
  selected: string;
  onSelect: (id: string) => void;
}

function Picture({ graph, selected, onSelect }: PictureProps): ReactNode {
  const id = useId();
  const { width, height, boxes, edges } = layOut(graph);
  const titles = new Map(graph.vertices.map((vertex) => [vertex.id, titleOf(vertex)]));

  // The subject is in the middle of a picture that may be wider than the page.
  const frame = useRef<HTMLDivElement>(null);
  useEffect(() => frame.current?.scrollTo({ left: (width - frame.current.clientWidth) / 2 }), [width]);

  return (
    <div className="lineage" ref={frame}>
      <div style={{ width, height }}>
        <svg width={width} height={height} aria-hidden>
          <marker id={id} markerUnits="userSpaceOnUse" markerWidth="8" markerHeight="8" refX="8" refY="4" orient="auto">
            <polygon points="0,0 8,4 0,8" />
          </marker>
          {edges.map(({ from, to, path }) => (
            <path
              key={`${from} ${to}`}
              d={path}
              markerEnd={`url(#${id})`}
              className={[from, to].includes(selected) ? 'selected' : undefined}
            />
          ))}
        </svg>
        {boxes.map(({ vertex, left, top }) => {
          const sources = edges.filter(({ to }) => to === vertex.id).map(({ from }) => titles.get(from));
          return (
            <button
              key={vertex.id}
              type="button"
              className={`lineage-${vertex.kind}`}
              style={{ ...BOX, left, top }}
              title={titleOf(vertex)}
              aria-pressed={vertex.id === selected}
              onClick={() => onSelect(vertex.id)}
            >
              <strong className="truncate">{titleOf(vertex)}</strong>
              <span className="lineage-note">
                <small className="muted">{kindOf(vertex)}</small>
                {vertex.kind === 'task' && <TaskStatus task={vertex.recipe.row} />}
              </span>
              {sources.length > 0 && (
                <span className="visually-hidden">{`${words.madeFrom}: ${sources.join(', ')}`}</span>
              )}
            </button>
          );
        })}
      </div>
    </div>
  );
}

interface LineageProps {
  project: string;
  /** A task's id, or the address of a dataset's version. */
  subject: string;
  /** The service of which the subject is a replica. */
  service?: Schema['ServiceView'];
  /** The lineage is read again when this changes. */
  state?: string;
}

export function Lineage({ project, subject, service, state }: LineageProps): ReactNode {
  const [limit, setLimit] = useState(STEP);
  const [chosen, setChosen] = useState<string>();
  const query = useQuery({
    queryKey: ['lineage', project, subject, { limit, state, service: service?.name }],
    queryFn: () => readGraph(project, subject, limit, service),
    placeholderData: keepPreviousData,
  });

  return (
    <Loaded query={query}>
      {(graph) => {
        // The recipe of a dataset or a service is that of the nearest task.
        const { vertices } = graph;
        const selected =
          vertices.find(({ id }) => id === chosen) ?? vertices.find(({ kind }) => kind === 'task') ?? vertices[0];
        const earlier = graph.isCut && (
          <Button loading={query.isPlaceholderData} onClick={() => setLimit(vertices.length + STEP)}>
            {t.earlier}
          </Button>
        );

        return (
          selected && (
            <div className="with-aside">
              <Panel title={words.lineage} description={t.about} actions={earlier}>
                <Picture graph={graph} selected={selected.id} onSelect={setChosen} />
              </Panel>
              <div className="lineage-details">
                <Details vertex={selected} graph={graph} />
              </div>
            </div>
          )
        );
      }}
    </Loaded>
  );
}
