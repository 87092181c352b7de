/** The limits whose conditions a request meets. agent/src/sites/limits/rows.ts describes the rows. */

import type { CompiledLimit, LimitIndex } from '../../../../agent/src/types/njs-types.ts'
import { pathOf } from '../../rules/request.ts'
import type { Rows } from '../../rules/rows.ts'
import valuesOf from './limit-fields.ts'
import addMatching, { type Known } from './limit-match.ts'

export default function (
  r: NginxHTTPRequest,
  index: LimitIndex,
  rows: Rows,
): readonly CompiledLimit[] {
  const known: Known = {}
  const found = index[0] as CompiledLimit[]
  const open = [index]
  for (let next = 0; next < open.length; next++) {
    const row = open[next] as LimitIndex
    if (next > 0) addMatching(r, row[0], found, known)
    for (let at = 0; at < row[1].length; at++) {
      const question = row[1][at] as string
      follow(rows, `${row[2]} ${question} `, answersTo(r, question, known), open)
    }
  }
  return found
}

function follow(rows: Rows, name: string, answers: readonly string[], open: LimitIndex[]): void {
  for (let at = 0; at < answers.length; at++) {
    const text = rows(name + answers[at])
    if (text !== undefined && (at === 0 || answers.indexOf(answers[at] as string) === at)) {
      open[open.length] = JSON.parse(text) as LimitIndex
    }
  }
}

function answersTo(r: NginxHTTPRequest, question: string, known: Known): readonly string[] {
  if (question[0] === '/') {
    const path = pathOf(r)
    const length = +question.slice(1)
    const isPlain = !/[A-Z;\\]/.test(path)
    known.paths = isPlain ? [path] : valuesOf(r, '/', known)
    return isPlain ? [path.slice(0, length)] : known.paths.map(each => each.slice(0, length))
  }
  if (question[0] === '*') {
    return [(r.variables.host as string).split('.').slice(-question.slice(1)).join('.')]
  }
  if (question === 'host' || question === 'request_method') return [r.variables[question] as string]
  return question === '' ? [''] : valuesOf(r, question, known)
}
