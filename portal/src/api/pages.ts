import { body } from './client';

type PageCall<Item> = (page: {
  limit: number;
  page_token?: string;
}) => Promise<{ data?: { items: Item[]; next_page_token?: string | null } }>;

/** Reads a whole list: `allPages((query) => http.GET('/v1/…', { params: { query } }))`. */
export async function allPages<Item>(call: PageCall<Item>): Promise<Item[]> {
  const items: Item[] = [];
  let token: string | undefined;
  do {
    const page = await body(call({ limit: 1000, page_token: token }));
    items.push(...page.items);
    token = page.next_page_token ?? undefined;
  } while (token);
  return items;
}
