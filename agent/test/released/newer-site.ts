/** A site that an older release cannot read, and the ways in which users send it. */

import { featureLevelOf, PREVIOUS_RELEASE, releaseOf } from '../../src/lib/pure/releases.ts'
import { FIELDS } from '../../src/sites/model/sites/options/table.ts'
import type { Site } from '../../src/sites/model/sites/site.ts'
import { SITE } from '../../src/sites/site/kind.ts'
import { run } from '../cli/harness.ts'

const NAME = 'newer.example'
/** The rest of a site with an option of this scope. Targets come last: the last release must know the site for the one before it. */
const BASE_BY_SCOPE = {
  inherited: { directory: '/var/www/shop', tls: 'off' },
  target: { tls: 'off' },
}

/** Undefined: no option of sites has been added since that version. */
export function siteNewerThan(version: string): object | undefined {
  const level = featureLevelOf(releaseOf(version) ?? PREVIOUS_RELEASE)
  const newer = FIELDS.filter(
    ({ option, top }) => option === top && featureLevelOf(option.since ?? PREVIOUS_RELEASE) > level,
  )
  return Object.entries(BASE_BY_SCOPE)
    .flatMap(([scope, base]) =>
      newer
        .filter(({ option }) => option.scope === scope)
        .map(({ path, option }) => ({ ...base, ...option.exampleWith, [path]: option.example })),
    )
    .find(site => SITE.schema.safeParse(site).success && SITE.fault?.(site as Site, NAME) === null)
}

async function send(url: string, method: string, body: object): Promise<string> {
  const response = await fetch(url, { method, body: JSON.stringify(body) })
  return `${response.status} ${await response.text()}`
}

export function previewRule(endpoint: string, rule: object): Promise<string> {
  const changes = [{ kind: 'site', id: NAME, rule }]
  return send(`${endpoint}/v1/rules/preview`, 'POST', { changes })
}

export function previewSite(endpoint: string, spec: object): Promise<string> {
  return send(`${endpoint}/v1/sites/${NAME}`, 'PUT', { spec, preview: true })
}

export function previewFile(endpoint: string, site: object): Promise<string> {
  const text = JSON.stringify({ sites: { [NAME]: site } })
  return send(`${endpoint}/v1/apply`, 'POST', { text, preview: true })
}

export async function applyByCommand(endpoint: string, site: object): Promise<string> {
  const stdin = JSON.stringify({ sites: { [NAME]: site } })
  return (await run(['--endpoint', endpoint, 'apply', '-'], { stdin })).stderr
}
