// tier: rest

import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import t from 'tap'
import { gatewayText, SITES } from '../../../src/sites/compiler/output/gateway-config.ts'
import { NO_PART } from '../../../src/sites/compiler/process/generations.ts'
import { TestedSites } from '../../../src/sites/compiler/process/tested-sites.ts'

t.test('nginx tests only new servers, also if the http level has grown', async t => {
  const folder = t.testdir({ generation: {} })
  const directory = join(folder, 'generation')
  const tested = new TestedSites(folder)
  const serversTested = async (count: number, http: string, survey = 'a'): Promise<number> => {
    const servers = Array.from({ length: count }, (_, at) => ({ text: [`server { #${at}\n}`] }))
    const gateway = { nameSizes: '', http: [http], shared: {}, servers, sizesVariables: false }
    const slots = new Map()
    writeFileSync(join(directory, SITES), gatewayText(gateway, slots))
    let text = ''
    await tested.test({ directory, gateway, slots, part: NO_PART, survey }, async path => {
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
