/** Runs the examples of `agent/docs/topics/client.md` with the built client. A comment behind `console.log` is its output. */
import { readFileSync } from 'node:fs'
import { format } from 'node:util'
import { transformSync } from 'esbuild'
import type { Test } from 'tap'

export const BUNDLE = new URL('../../../dist/client/client.js', import.meta.url)

const PAGE = readFileSync(new URL('../../../docs/topics/client.md', import.meta.url), 'utf8')
const [ABOUT_KEYS = '', ABOUT_SITES = ''] = PAGE.split('\n## Sites, pools')
const codeIn = (text: string) =>
  [...text.matchAll(/```ts\n(.*?)```/gs)].map(([, code = '']) => code)
export const [OPENING = '', ...EXAMPLES] = codeIn(ABOUT_KEYS)
/** The parts of one program. */
export const OPERATING = codeIn(ABOUT_SITES)

export async function runExample(
  t: Test,
  example: string,
  endpoints: readonly string[],
): Promise<void> {
  const opening = OPENING.replace('raft-nginx/client', BUNDLE.href).replace(
    /\[.*\]/,
    JSON.stringify(endpoints),
  )
  const body = example.replace(/^import type .*/, '')
  const { code } = transformSync(`${opening}\nexport async function run(console) {\n${body}}`, {
    loader: 'ts',
  })
  const { run } = await import(`data:text/javascript,${encodeURIComponent(code)}`)
  const printed: string[] = []
  await run({ log: (...values: unknown[]) => printed.push(format(...values)) })
  const promised = [...example.matchAll(/console\.log.* \/\/ (.*)/g)].map(([, line]) => line)
  t.strictSame(printed, promised, example.split('\n')[0])
}
