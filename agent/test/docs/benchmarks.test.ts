/** Checks that the generated tables of `agent/docs/reference/benchmarks.md` are excerpts of the complete reports. */

import { readFileSync } from 'node:fs'
import t from 'tap'
import {
  excerptOf,
  MANUAL_PAGE,
  REPORTS_PAGE,
  withoutTargets,
} from '../../../scripts/benchmark/figures.ts'

const FIGURES = /<!-- figures: (.+) --write-docs -->\n([\s\S]*?)<!-- end of figures -->/g

function figuresIn(page: string): ReadonlyMap<string, string> {
  const found = [...readFileSync(page, 'utf8').matchAll(FIGURES)]
  return new Map(found.map(([, command = '', text = '']) => [command, text.trim()]))
}

t.test('each table of the manual is the excerpt of its report', async t => {
  const reports = figuresIn(REPORTS_PAGE)
  const excerpts = figuresIn(MANUAL_PAGE)
  t.ok(excerpts.size > 0)
  for (const [command, excerpt] of excerpts) {
    t.equal(excerpt, excerptOf(reports.get(command) ?? ''), command)
  }
})

t.test('an excerpt has the first table without targets, and the set-up', async t => {
  const first = '| load | ratio | must | |\n|---|---|---|---|\n| reads | 2.9 | ≥ 3.5 | **missed** |'
  const excerpt = excerptOf(`${first}\n\n| second | table |\n\n2 cores\n`)
  t.equal(excerpt, '| load  | ratio |\n| ----- | ----: |\n| reads |   2.9 |\n\n2 cores')
})

t.test('a stored report loses its targets, and keeps all figures', async t => {
  const judged =
    '| load | ratio | must | |\n|-|-|-|-|\n| a | 2.9 | ≥ 3 | **missed** |\n| b | 1 | | |'
  const untitled = '| delay | |\n|-|-|\n| purge | 48 ms |'
  t.equal(
    withoutTargets(`${judged}\n\n${untitled}\n\n2 cores`),
    [
      '| load | ratio |\n| ---- | ----: |\n| a    |   2.9 |\n| b    |     1 |',
      '| delay |       |\n| ----- | ----: |\n| purge | 48 ms |',
      '2 cores',
    ].join('\n\n'),
  )
})
