import { readFileSync } from 'node:fs'
import t from 'tap'
import { NameLists } from '../../../../src/fleet/features/certificates/name-lists.ts'
import type { CertificateStore, State } from '../../../../src/fleet/features/certificates/store.ts'
import { isClosed, OPENING_NAMES, SECURED } from '../../../../src/framework/platform/openings.ts'
import { sharedSettings } from '../../../../src/store/features/enrolment/shared-settings.ts'
import { temporaryDirectory } from '../../../cluster/harness.ts'
import { configOf, writeConfig } from '../backup/backup-fixtures.ts'
import { openingsOf } from './fixtures.ts'

t.test('the manual lists every opening', async t => {
  const page = readFileSync(new URL('../../../../docs/topics/security.md', import.meta.url), 'utf8')
  const [, section = ''] = page.split(/^## (?=Legacy permissions)/m)
  const listed = section.split(/^## /m)[0]?.match(/(?<=^\| `)[\w-]+/gm) ?? []
  t.strictSame(listed.toSorted(), OPENING_NAMES.toSorted())
})

t.test('the setting closes all until the ledger decides', async t => {
  const closed = (startsSecure: boolean, ...lines: string[]) =>
    isClosed({ startsSecure, get: name => (lines.includes(name) ? '' : null) }, 'followed-keys')
  t.strictSame(
    [closed(false), closed(true), closed(true, SECURED), closed(false, 'closed/followed-keys')],
    [false, true, false, true],
  )
})

t.test('a plain init closes the basic openings, also on hosts that join', async t => {
  const ledger = { startsSecure: 'basic', get: () => null } as const
  const basic = OPENING_NAMES.filter(name => isClosed(ledger, name))
  t.strictSame(basic, ['voters-return', 'remote-config', 'replica-admin'])
  const config = configOf(writeConfig(temporaryDirectory(t), { secure: 'basic' }))
  const inherited = (names: readonly string[]) => {
    const lines = [SECURED, ...names.map(name => `closed/${name}`)]
    const { secure } = sharedSettings(config, { ledger: new Map(lines.map(line => [line, ''])) })
    return secure
  }
  t.strictSame([inherited(basic), inherited([...basic, 'rejoin'])], ['basic', true])
})

t.test('a trial on loopback has no problem, and peer_insecure is one in any case', async t => {
  const problems = (settings: object) =>
    openingsOf(configOf(writeConfig(temporaryDirectory(t), settings)))
      .problems()
      .map(({ name }) => name)
  t.strictSame(problems({}), [])
  t.strictSame(problems({ secure: true, peer_insecure: true }), ['peer_insecure'])
})

t.test('a key that anybody may write orders no certificate and ends no renewal', async t => {
  const row = { modifyIndex: 7, value: Buffer.from('intruder.example') }
  const store = { row: async () => row } as unknown as CertificateStore
  const settings = { directory: 'https://ca.example' }
  const wanted = { names: ['shop.example'], settings, list: 'names' }
  const state = {
    lists: new Map([['names', { key: 'names', settings }]]),
    certificates: new Map([['shop.example', { name: 'shop.example', wanted, issued: null }]]),
  } as unknown as State
  let now = { isOpen: true, follows: true }
  const lists = new NameLists(store, {
    isOpen: () => now.isOpen,
    followsOpenKeys: () => now.follows,
  })
  for (const [isOpen, follows, changes] of [
    [true, true, 2],
    [true, false, 0],
    [false, false, 2],
    [true, false, 0],
  ] as const) {
    now = { isOpen, follows }
    await lists.refresh(state)
    t.equal(lists.changes(state).length, changes, JSON.stringify(now))
    t.equal(
      /no certificates are ordered/.test(lists.faultsOf('names', state).join()),
      changes === 0,
    )
  }
})
