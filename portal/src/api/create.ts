import { texts } from '@/i18n';
import { Refusal } from './error';
import { allPages } from './lists';

const t = texts({
  taken: [
    (name: string) => `${name} exists already, and is unchanged. To change it, edit it.`,
    (name: string) => `${name} 已存在，未作任何更改。如需修改，请直接编辑。`,
  ],
});

/** A `PUT` replaces what exists, so a creation calls this first. `name` is how the refusal names the object. */
export async function refuseExisting<Item>(
  name: string,
  page: Parameters<typeof allPages<Item>>[0],
  matches: (item: Item) => boolean,
): Promise<void> {
  if ((await allPages(page)).some(matches)) throw new Refusal(t.taken(name));
}
