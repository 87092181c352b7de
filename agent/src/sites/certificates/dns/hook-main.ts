#!/usr/bin/env node
/**
 * The main program of the DNS hook that ships as agent/dist/dns-hook.js. For a DNS-01 challenge it
 * adds (`present`) or deletes (`cleanup`) a TXT record at the operator's DNS provider. The agent
 * runs it like any other hook, if `certificates.dns_hook` names it.
 *
 *     settings.ts        reads the provider and its credentials from a private file
 *     name-servers.ts    finds the record's zone, and waits until its name servers have the value
 *     tools.ts           lets acme.sh or lexicon call the provider
 *
 * What must never happen: a credential appears in the arguments of a process, or in the output,
 * which the agent stores and logs.
 */
import { messageOf } from '../../../lib/pure/error-message.ts'
import { askNameServers, DNS_NAME, findRecord, waitForValue } from './name-servers.ts'
import { readSettings } from './settings.ts'
import { runTool } from './tools.ts'

const USAGE = 'usage: dns-hook.js present|cleanup _acme-challenge.shop.example. VALUE'
const VALUE = /^[\w-]{1,255}$/

async function main([action, given = '', value = '', ...more]: readonly string[]): Promise<void> {
  const name = given.toLowerCase().replace(/\.$/, '')
  const isAction = action === 'present' || action === 'cleanup'
  if (!isAction || !DNS_NAME.test(name) || !VALUE.test(value) || more.length > 0) {
    process.stderr.write(`${USAGE}\n`)
    process.exitCode = 2
    return
  }

  const settings = readSettings(process.env)
  const record = await findRecord(name, settings.resolver)
  const problem = runTool(settings, action, record, value)
  if (problem !== null) {
    // Some providers refuse to add a value twice, or to delete it twice. So a failure is ignored if
    // the name servers already show the wanted result.
    const { having, lacking } = await askNameServers(record, value)
    const isDone =
      action === 'present' ? having.length > 0 : having.length === 0 && lacking.length > 0
    if (!isDone) throw new Error(problem)
  }

  if (action === 'present') await waitForValue(record, value, settings.waitMs, problem)
}

main(process.argv.slice(2)).catch(error => {
  process.stderr.write(`${messageOf(error)}\n`)
  process.exitCode = 1
})
