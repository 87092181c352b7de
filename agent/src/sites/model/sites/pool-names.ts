/**
 * The names of a site's own pools. No host name has an underscore, so those of different sites differ.
 *
 *     shop.example    shop.example_api    shop.example_api-v2_3f9a1c    wildcard_.shop.example
 */
import { hash } from 'node:crypto'

/** Of a rule's name. */
const LENGTH_MAX = 64
const STEM_MAX = 48

/** @param key see `pathKey` */
export function poolNameOf(site: string, key: string): string {
  const whole = site.replace('*', 'wildcard_')
  const stem = whole.length <= STEM_MAX ? whole : `${whole.slice(0, 30)}__${digestOf(site, 16)}`
  if (key === '') return whole.length <= LENGTH_MAX ? whole : stem
  if (/^\/[a-z0-9-]{1,15}$/.test(key)) return `${stem}_${key.slice(1)}`
  const words = key.toLowerCase().match(/[a-z0-9]+/g) ?? []
  return `${stem}_${words.join('-').slice(0, 8)}_${digestOf(key, 6)}`
}

export function isPoolNameOf(site: string, pool: string): boolean {
  const start = poolNameOf(site, '/x').slice(0, -1)
  return (
    pool === poolNameOf(site, '') || (pool.startsWith(start) && !pool.includes('.', start.length))
  )
}

function digestOf(text: string, length: number): string {
  return hash('sha256', text).slice(0, length)
}
