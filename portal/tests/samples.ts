// Made-up responses, for objects that the shared ring lacks or that other tests change.
import { call } from './ring';

const TIME = '2030-01-02T03:04:05Z';

/** The value of a required property that a sample leaves out. */
function filler(schema, name) {
  if (schema.enum) return schema.enum[0];

  const [type] = [schema.type].flat();
  if (type === 'boolean') return false;
  if (type === 'integer' || type === 'number') return name.endsWith('_micro') ? 987_654_320_000 : 1;
  if (name === 'currency') return 'CNY';
  return /(^|_)(at|from|until|since|time)$/.test(name) ? TIME : 'sample';
}

/** Adds to `given` the properties that `schema` requires, at every depth. */
function complete(schemas, schema, given, name = '') {
  const part = (inner, value = given) => complete(schemas, inner, value, name);
  if (schema.$ref) return part(schemas[schema.$ref.split('/').at(-1)]);
  if (schema.oneOf) return part(schema.oneOf.find(({ type }) => type !== 'null'));
  if (schema.allOf) return schema.allOf.reduce((value, inner) => part(inner, value), given);

  const [type] = [schema.type].flat();
  if (type === 'array') return (given ?? []).map((item) => part(schema.items, item));
  if (type !== 'object') return given ?? filler(schema, name);

  const properties = Object.entries(schema.properties ?? {})
    .filter(([key]) => schema.required?.includes(key) || given?.[key] !== undefined)
    .map(([key, inner]) => [key, complete(schemas, inner, given?.[key], key)]);
  return { ...given, ...Object.fromEntries(properties) };
}

/**
 * Responds to the page's `GET /v1/PATH` with `samples[PATH]`, whatever the query. An array stands for a list's items.
 * A sample states only what matters; the node's OpenAPI document supplies the rest.
 */
export async function useSamples(page, samples) {
  const { paths, components } = await call('GET', '/v1/openapi.json');
  const responses = new Map();

  for (const [path, sample] of Object.entries(samples)) {
    const address = `/v1/${path}`;
    const matches = (template) => new RegExp(`^${template.replaceAll(/\{\w+\}/g, '[^/]+')}$`).test(address);
    const { get } = paths[address] ?? paths[Object.keys(paths).find(matches)];
    const { schema } = get.responses[200].content['application/json'];
    responses.set(address, complete(components.schemas, schema, Array.isArray(sample) ? { items: sample } : sample));
  }

  await page.route(
    ({ pathname }) => responses.has(pathname),
    (route) => {
      const request = route.request();
      const json = responses.get(new URL(request.url()).pathname);
      return request.method() === 'GET' ? route.fulfill({ json }) : route.fallback();
    },
  );
}
