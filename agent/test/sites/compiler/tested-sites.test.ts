// tier: rest

import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { gatewayText, SITES } from '../../../src/sites/compiler/output/gateway-config.ts'
import { MAIN, NO_PART } from '../../../src/sites/compiler/process/generations.ts'
import { TestedSites } from '../../../src/sites/compiler/process/tested-sites.ts'

t.test('nginx tests only new servers, also if the http level has grown', async t => {
  const folder = t.testdir({ generation: { [MAIN]: '' } })
  const directory = join(folder, 'generation')
  const tested = new TestedSites(folder)
  const serversTested = async (count: number, http: string, survey = 'a'): Promise<number> => {
    const servers = Array.from({ length: count }, (_, at) => ({ text: [`server { #${at}\n}`] }))
    const gateway = { nameSizes: '', http: [http], shared: {}, servers, sizesVariables: false }
    const slots = new Map()
    writeFileSync(join(directory, SITES), gatewayText(gateway, slots))
    let text = ''
    const subject = { directory, gateway, slots, addressFiles: [], part: NO_PART, survey }
    await tested.test(subject, async path => {
      text = readFileSync(join(path, SITES), 'utf8')
      return { ok: true, stdout: '', stderr: '' }
    })
    t.ok(text.startsWith(http), 'with the http level')
    return text.split('server {').length - 1
  }
  t.equal(await serversTested(100, 'one cache;'), 100)
  t.equal(await serversTested(101, 'two caches;'), 3, 'the new one, and two that are always tested')
  t.equal(await serversTested(101, 'two caches;', 'b'), 101, "after the operator's edit")
})

t.test('nginx does not read the address lists to test a further server', async t => {
  const folder = t.testdir({ generation: { 'deny.conf': 'addresses', 'limit.conf': 'limits' } })
  const directory = join(folder, 'generation')
  writeFileSync(join(directory, MAIN), `${directory}/deny.conf\n${directory}/limit.conf`)
  const tested = new TestedSites(folder)
  const includedWith = async (count: number): Promise<string[]> => {
    const servers = Array.from({ length: count }, (_, at) => ({ text: [`server { #${at}\n}`] }))
    const gateway = { nameSizes: '', http: [], shared: {}, servers, sizesVariables: false }
    const subject = { directory, gateway, slots: new Map(), part: NO_PART, survey: 'a' }
    let texts: string[] = []
    await tested.test({ ...subject, addressFiles: ['deny.conf'] }, async path => {
      const files = readFileSync(join(path, MAIN), 'utf8').split('\n')
      texts = files.map(file => readFileSync(file, 'utf8'))
      return { ok: true, stdout: '', stderr: '' }
    })
    return texts
  }
  t.strictSame(await includedWith(3), ['addresses', 'limits'])
  t.strictSame(await includedWith(4), ['', 'limits'])
  t.equal(readFileSync(join(directory, 'deny.conf'), 'utf8'), 'addresses', 'the list itself stays')
})
