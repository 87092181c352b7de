/** Searches and pages a list that the page holds as a whole. Both are kept in the URL. */
import type { JSX } from 'preact'
import { formatNumber } from '../lib/format.ts'
import { linkTo, place, replacePlace } from '../lib/location.ts'
import { useStore } from '../lib/store.ts'
import { Pager, Search } from './basics.tsx'

interface Options<Row> {
  readonly size: number
  readonly textOf: (row: Row) => string
  /** of the search field, if the list is only a part of its view */
  readonly label?: string
}

interface Pages<Row> {
  readonly shown: readonly Row[]
  readonly search: JSX.Element
  readonly pager: JSX.Element
}

export function usePages<Row>(
  view: string,
  all: readonly Row[],
  { size, textOf, label }: Options<Row>,
): Pages<Row> {
  const { query } = useStore(place)
  const search = query.get('search') ?? ''
  const words = search.toLowerCase().split(/\s+/)
  const found = all.filter(row => words.every(word => textOf(row).toLowerCase().includes(word)))
  const wanted = Number(query.get('offset')) || 0
  const offset = wanted > 0 && wanted < found.length ? wanted : 0
  const end = Math.min(found.length, offset + size)
  const show = (text: string, from: number): void =>
    replacePlace(
      linkTo(view, {
        ...Object.fromEntries(query),
        search: text,
        offset: from > 0 ? String(from) : '',
      }),
    )
  const turn = (from: number) => (): void => {
    show(search, from)
    if (label === undefined) scrollTo(0, 0)
  }
  return {
    shown: found.slice(offset, end),
    search: (
      <Search label={label ?? `Search ${view}`} value={search} onInput={typed => show(typed, 0)} />
    ),
    pager: (
      <Pager
        onPrevious={offset > 0 ? turn(offset - size) : null}
        onNext={end < found.length ? turn(end) : null}
      >
        {formatNumber(offset + 1)}–{formatNumber(end)} of {formatNumber(found.length)}
      </Pager>
    ),
  }
}
