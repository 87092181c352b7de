/** The live page of agent/examples/seats, as two visitors see it at two gateways of the demo. */

import { join } from 'node:path'
import type { Test } from 'tap'
import { OPTIONS, openTab, type Tab } from '../ui/browser.ts'

export async function visitSeats(t: Test, browser: string): Promise<void> {
  const open = async (port: number): Promise<Tab> => {
    const tab = await openTab(t, browser, 'seats.localhost')
    await tab.page.goto(`https://seats.localhost:${port}`)
    return tab
  }
  const [ann, bob] = await Promise.all([open(8143), open(8243)])
  const requested: string[] = []
  await bob.button('c4 free').waitFor()
  bob.page.on('request', request => {
    if (request.resourceType() === 'fetch') requested.push(new URL(request.url()).pathname)
  })

  await ann.button('c4 free').click()
  t.ok(await bob.button('c4 held').isDisabled(), 'a hold shows for the other visitor')
  await ann.button('c4 yours').click()
  t.ok(await bob.button('c4 sold').isDisabled(), 'so does a sale')

  await bob.button('c5 free').click()
  await ann.button('c5 held').waitFor()
  await bob.button('c5 yours').waitFor()
  if (OPTIONS.screenshots)
    await bob.page.screenshot({ path: join(OPTIONS.screenshots, 'seats.png') })
  await ann.button('c5 free').click()
  t.ok(await bob.button('c5 held').isDisabled(), 'an expired hold goes to the next visitor')
  t.ok(await ann.button('c4 sold').isVisible(), 'a sale does not expire')
  t.strictSame(requested, ['/hold'], 'the page does not poll')
  t.strictSame([...ann.faults, ...bob.faults], [])
}
