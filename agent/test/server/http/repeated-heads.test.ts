import t from 'tap'
import { StrictHead } from '../../../src/server/http/fast/strict-head.ts'

const LINES = [
  'Host: a\r\n',
  'Host: a\r\nX-Raft-Hop: 1\r\nX-Raft-Gateway: node0\r\n',
  'Host: a\r\nContent-Length: 5\r\nContent-Type: text/plain\r\n',
  'Host: a\r\nContent-Length: 5\r\n',
  'Host: a\r\nContent-Length: 5\r\nTransfer-Encoding: chunked\r\n',
  'Host: a\r\nAuthorization: Bearer secret\r\n',
  'Host: b\r\nUser-Agent: Mozilla/5.0\r\nAccept-Language: en\r\n',
  'Accept: */*\r\n',
  '',
]
const HEADS = ['GET /key/a', 'POST /key'].flatMap(start =>
  LINES.flatMap(lines => ['\r\n', '\r'].map(end => `${start} HTTP/1.1\r\n${lines}${end}`)),
)

function readAfter(earlier: string, text: string) {
  new StrictHead().read(Buffer.from(earlier))
  const head = new StrictHead()
  return { result: head.read(Buffer.from(text)), ...head }
}

t.test('a head is read the same, whichever came before it', async t => {
  for (const text of HEADS) {
    const alone = readAfter('GET / HTTP/1.1\r\nHost: other\r\n\r\n', text)
    t.strictSame(
      HEADS.map(earlier => readAfter(earlier, text)),
      HEADS.map(() => alone),
      JSON.stringify(text),
    )
  }
})
