/** Reads figures from the source code, and writes them as the manual does. */

import { readdirSync, readFileSync } from 'node:fs'

export const read = (path: string): string => readFileSync(new URL(path, import.meta.url), 'utf8')

/** The text of all files below a folder of the repository. */
function textBelow(folder: string): string {
  const url = new URL(`../../../${folder}`, import.meta.url)
  return readdirSync(url, { recursive: true, withFileTypes: true })
    .filter(entry => entry.isFile())
    .map(({ parentPath, name }) => readFileSync(`${parentPath}/${name}`, 'utf8'))
    .join('\n')
}

/** A product such as `8 * 1024` or `10_000`. */
const NUMBER = '([\\d_]+(?: \\* [\\d_]+)*)'

function productOf(factors: string): number {
  return factors
    .replaceAll('_', '')
    .split(' * ')
    .reduce((product, factor) => product * Number(factor), 1)
}

/** The number that follows the pattern `before`, which must occur exactly once in `text`. */
export function numberAfter(before: string, text: string): number {
  const [first, ...others] = text.matchAll(new RegExp(before + NUMBER, 'gm'))
  if (first?.[1] === undefined) throw new Error(`the source has no number after ${before}`)
  if (others.length > 0) throw new Error(`the source has several numbers after ${before}`)
  return productOf(first[1])
}

/** @param place a file or a folder, relative to `agent/src` */
export function numberIn(place: string, before: string): number {
  const isFile = place.endsWith('.ts')
  return numberAfter(before, isFile ? read(`../../src/${place}`) : textBelow(`agent/src/${place}`))
}

/** The value of a constant such as `const BYTES_MAX = 8 * 1024`, exported or not. */
export const constantIn = (place: string, name: string): number =>
  numberIn(place, `\\bconst ${name} = `)

/** The bound of a schema's field, such as `weight: z.int().max(1000)`. */
export const maximumOf = (place: string, field: string): number =>
  numberIn(place, `\\b${field}: z\\b.*(?:\\n +\\..*)*?\\.max\\(`)

export const zoneSize = (zone: string): string =>
  `${numberAfter(`zone=${zone}:`, textBelow('nginx/snippets'))} MiB`

export const count = (value: number): string => value.toLocaleString('en-US')

function inUnits(value: number, units: readonly (readonly [string, number])[]): string {
  const [name, size] = units.find(([, size]) => value % size === 0) ?? units.at(-1) ?? ['', 1]
  return `${value / size} ${name}`
}

export const bytes = (value: number): string =>
  inUnits(value, [
    ['MiB', 2 ** 20],
    ['KiB', 2 ** 10],
    ['bytes', 1],
  ])

export const time = (ms: number): string =>
  inUnits(ms, [
    ['h', 3_600_000],
    ['min', 60_000],
    ['s', 1000],
  ])
