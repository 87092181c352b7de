import type {
  CapturePlace,
  ExpressionProgram,
  PatternFlags,
} from '../../../../agent/src/types/njs-types.ts'
import { encodePath, type Match, pathOf } from '../request.ts'
import sentPath, { type SentPath } from './sent-path.inner.ts'
import sentText from './sent-text.inner.ts'

const PREFIX: PatternFlags['prefix'] = 1
const ENCODED: PatternFlags['encoded'] = 16

/** `$0`, `$1` and so on, in the bytes that the client has sent, and safe in a header. */
export default function capturesOf(r: NginxHTTPRequest, match: Match<unknown>): string[] {
  const path = pathOf(r)
  const encoded = encodePath(path)
  const target = sentText(r, 'request_uri')
  // Null if encoding the path gives those bytes, or if the site has rewritten it.
  const sent =
    target === encoded || target.startsWith(`${encoded}?`) ? null : sentPath(target, path)
  const whole = sent === null ? encoded : sent(0, path.length, false)
  const flags = match[3]
  if (flags & PREFIX) {
    const start = match[1].length - match[2] - 1
    return [
      whole,
      sent === null
        ? encoded.slice(start)
        : ofEncoded(sent, encoded, [start, encoded.length], true),
    ]
  }
  const found = match[6]
  if (!found) return [whole]
  const groups = (match[5] as ExpressionProgram)[4].map(place => {
    const text = found[place[0]]
    if (text === undefined) return ''
    if (sent === null) return flags & ENCODED ? text : encodePath(text)
    const start = startOf(found, place)
    const end = start + text.length
    if (flags & ENCODED) return ofEncoded(sent, found.input, [start, end], place[1] === 1)
    return start < 0 ? encodePath(text) : sent(start, end, place[1] === 1)
  })
  return [whole].concat(groups)
}

function startOf(found: RegExpExecArray, place: CapturePlace): number {
  let least = found.index + place[2]
  for (let at = 3; at < place.length; at++) least += (found[place[at] as number] ?? '').length
  return found[place[0]] === '' ? least : found.input.indexOf(found[place[0]] as string, least)
}

/** @param subject the encoded path, perhaps with the query, which is as it was sent */
function ofEncoded(
  sent: SentPath,
  subject: string,
  span: readonly [start: number, end: number],
  isOpen: boolean,
): string {
  const pathEnd = `${subject}?`.indexOf('?')
  const decodedAt = (position: number) =>
    decodeURIComponent(subject.slice(0, Math.min(position, pathEnd))).length
  if (span[0] > pathEnd) return subject.slice(span[0], span[1])
  try {
    return sent(decodedAt(span[0]), decodedAt(span[1]), isOpen) + subject.slice(pathEnd, span[1])
  } catch {
    // The capture has only a part of a character.
    return subject.slice(span[0], span[1])
  }
}
