/** The regions with their load and state, and this node's links to them. It is a diagram, not a map. */

import { useLayoutEffect, useMemo, useRef, useState, type ReactNode } from 'react';
import { Link } from 'react-router';
import type { Schema } from '@/api/client';
import { p, pathName, rate, type PeerPaths } from '@/features/admin/members/paths';
import { nameOf, type Entry } from '@/features/resources/codes';
import { acceptsWork, type Pool } from '@/features/resources/usage';
import { labels, texts } from '@/i18n';
import { duration, MISSING, milli, percent } from '@/ui/format';
import type { Tone } from '@/ui/Status';
import { arc, boxOf, CROWD, GRID, labelOn, layOut, type Arc, type Box, type Point } from './layout';
import { loadOf } from './load';

const t = texts({
  label: ['Regions and their links', '区域及其连接'],
  chip_milli: [(count: string) => `${count} chips`, (count: string) => `${count} 张加速卡`],
  cpu_milli: [(count: string) => `${count} ${count === '1' ? 'core' : 'cores'}`, (count: string) => `${count} 核`],
  noPools: ['No pools', '无资源池'],
  here: ['This region', '本区域'],
  allocated: ['Allocated', '已分配'],
  roundTrip: ['Round trip from here', '与本区域的往返时延'],
  via: [(relay: string) => `via ${relay}`, (relay: string) => `经 ${relay} 中继`],
});

const troubleLabel = labels({
  away: ['Unreachable', '不可达'],
  suspended: ['Suspended', '已暂停'],
  waiting: ['Asked to join', '申请加入中'],
  closed: ['Takes no work', '已停止调度'],
  stale: ['Not reporting', '未上报'],
});

const HEIGHT = 432;
const RADIUS = 23;
const NAME_CHARS_MAX = 13;
const PILL = { width: 62, height: 20 };

type Member = Schema['MemberView'];

function troubleOf(member: Member, pools: Pool[]): [code: string, tone: Tone] | undefined {
  if (member.state !== 'active') return [member.state, member.state === 'waiting' ? 'neutral' : 'warning'];
  if (member.connection === 'away') return ['away', 'danger'];
  if (pools.length === 0 || pools.some(acceptsWork)) return undefined;
  return [pools.every((pool) => pool.stale) ? 'stale' : 'closed', 'warning'];
}

/** What is known of the path to a region. A user who may not read the paths still sees the relay. */
function pathFacts(member: Member, path?: PeerPaths): (string | false | null | undefined)[] {
  if (!path?.control) return [member.relay && t.via(member.relay)];
  return [
    pathName(path.control),
    path.loss != null && `${p.loss} ${percent(path.loss)}`,
    path.bytes_per_second != null && rate(path.bytes_per_second),
    path.congestion_control,
    path.remedy,
  ];
}

interface RegionProps {
  member: Member;
  path?: PeerPaths;
  pools: Pool[];
  city?: Entry;
  at: Point;
  /** Whether its link had no room for the round trip. */
  withRoundTrip: boolean;
}

function Region({ member, path, pools, city, at, withRoundTrip }: RegionProps): ReactNode {
  const { resource, total, share } = loadOf(pools);
  const [trouble, tone = share > 0.9 ? 'warning' : 'accent'] = troubleOf(member, pools) ?? [];
  const isKnown = total > 0 && member.connection !== 'away';
  const load = !isKnown ? MISSING : share > 0 && share < 0.01 ? '<1%' : `${Math.round(share * 100)}%`;
  const size = total > 0 ? t[resource](milli(total)) : t.noPools;
  const roundTrip = member.connection === 'connected' && duration(member.rtt_ms);
  const status = trouble && troubleLabel(trouble);
  const name = member.region.length > NAME_CHARS_MAX ? `${member.region.slice(0, NAME_CHARS_MAX - 1)}…` : member.region;
  const facts = [
    member.region,
    city && nameOf(city),
    status,
    size,
    isKnown && `${t.allocated} ${load}`,
    roundTrip,
    ...pathFacts(member, path),
  ];
  return (
    <Link
      to={`/resources?tab=pools&region=${encodeURIComponent(member.region)}`}
      className={`region tone-${tone}${member.connection === 'self' ? ' self' : ''}`}
    >
      <title>{facts.filter(Boolean).join(' · ')}</title>
      <g transform={`translate(${at.x} ${at.y})`}>
        <circle className="halo" r={RADIUS + 7} />
        <circle className={trouble ? 'track troubled' : 'track'} r={RADIUS} />
        {isKnown && share > 0 && (
          <circle className="used" r={RADIUS} pathLength={1} strokeDasharray={`${share} 1`} transform="rotate(-90)" />
        )}
        <text className="load" y={4}>
          {load}
        </text>
        <text className="name" y={46}>
          {name}
        </text>
        <text className={status ? 'note troubled' : 'note'} y={61}>
          {status || (withRoundTrip && roundTrip) || size}
        </text>
      </g>
    </Link>
  );
}

interface Connection {
  member: Member;
  curve: Arc;
  pill?: Box;
}

/** A node measures only its own links. A relayed one is drawn from the relay. */
function connections(members: Member[], points: Point[]): Connection[] {
  const taken = points.map(boxOf);
  return members.flatMap((member, index) => {
    const from =
      points[
        members.findIndex((other) => (member.relay ? other.region === member.relay : other.connection === 'self'))
      ];
    const to = points[index];
    if (!from || !to || from === to || member.state === 'waiting') return [];
    const curve = arc(from, to);
    // Among many links, a label would not show which one it belongs to.
    const pill =
      member.connection === 'connected' && members.length <= CROWD
        ? labelOn(curve, PILL.width, PILL.height, taken)
        : undefined;
    if (pill) taken.push(pill);
    return [{ member, curve, pill }];
  });
}

export function Legend(): ReactNode {
  return (
    <small className="row muted federation-legend wide-only">
      <span className="key-self">{t.here}</span>
      <span className="key-load">{t.allocated}</span>
      <span className="key-link">{t.roundTrip}</span>
    </small>
  );
}

export function Federation({
  members,
  paths,
  pools,
  cities,
}: {
  members: Member[];
  paths: PeerPaths[];
  pools: Pool[];
  cities: Entry[];
}): ReactNode {
  const frame = useRef<HTMLDivElement>(null);
  const [width, setWidth] = useState(0);
  useLayoutEffect(() => {
    const element = frame.current;
    if (!element) return undefined;
    const observer = new ResizeObserver(() => setWidth(element.clientWidth));
    observer.observe(element);
    return () => observer.disconnect();
  }, []);

  const codes = members.map((member) => member.city).join();
  const { points, height, cityOf } = useMemo(() => {
    const found = codes.split(',').map((code) => cities.find((city) => city.code === code));
    const places = found.map((city) =>
      city?.longitude_milli == null || city.latitude_milli == null
        ? undefined
        : { x: city.longitude_milli, y: city.latitude_milli },
    );
    return { cityOf: found, ...(width > 0 ? layOut(places, width, HEIGHT) : { points: [], height: HEIGHT }) };
  }, [codes, cities, width]);
  const links = connections(members, points);
  const pathTo = (member: Member): PeerPaths | undefined => paths.find(({ region }) => region === member.region);

  return (
    <div ref={frame} className={members.length > CROWD ? 'federation crowded' : 'federation'}>
      <svg role="group" aria-label={t.label} width="100%" height={height}>
        <pattern id="dots" x={-GRID / 2} y={-GRID / 2} width={GRID} height={GRID} patternUnits="userSpaceOnUse">
          <circle cx={GRID / 2} cy={GRID / 2} r={1} />
        </pattern>
        <rect className="dots" width="100%" height="100%" fill="url(#dots)" />
        {links.map(({ member, curve }) => (
          <g key={member.id} className={`link ${member.connection}${pathTo(member)?.remedy ? ' poor' : ''}`}>
            <path d={curve.path} />
            {member.connection === 'connected' && (
              <path
                className="pulse"
                d={curve.path}
                pathLength={100}
                style={{ animationDuration: `${2 + Math.round(Math.log10(1 + (member.rtt_ms ?? 0)))}s` }}
              />
            )}
          </g>
        ))}
        {links.map(
          ({ member, pill }) =>
            pill && (
              <g key={member.id} className="pill" aria-hidden>
                <rect {...pill} rx={pill.height / 2} />
                <text x={pill.x + pill.width / 2} y={pill.y + 14}>
                  {duration(member.rtt_ms)}
                </text>
              </g>
            ),
        )}
        {members.map((member, index) => {
          const at = points[index];
          const withRoundTrip = !links.some((link) => link.member === member && link.pill);
          const own = pools.filter((pool) => pool.member === member.id);
          return (
            at && (
              <Region
                key={member.request ?? member.id}
                member={member}
                path={pathTo(member)}
                pools={own}
                city={cityOf[index]}
                at={at}
                withRoundTrip={withRoundTrip}
              />
            )
          );
        })}
      </svg>
    </div>
  );
}
