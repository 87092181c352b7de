/** A command that starts without the others must be the same as in the whole program. */
import t from 'tap'
import { helpOf } from '../../src/cli/command-help.ts'
import { helpOfCommands } from '../../src/main/cli/program.ts'
import { programWith, SECTIONS, sectionFor } from '../../src/main/cli/short-programs.ts'

t.test('each section has its commands as the whole program has them', async t => {
  const [whole, ...all] = helpOfCommands()
  for (const [names, load] of Object.entries(SECTIONS)) {
    const [short, ...own] = helpOf(programWith(await load(), process, '', { isFullHelp: true }))
    t.strictSame(short.flags, whole.flags, `${names}: the global options`)
    for (const name of names.split(' ')) {
      const below = commands => commands.filter(({ path }) => path.split(' ')[1] === name)
      t.ok(below(own).length > 0, name)
      t.strictSame(below(own), below(all), name)
    }
  }
})

t.test('the command is found after global options, and never in their values', async t => {
  const sectionOf = line => sectionFor(line.split(' '))
  for (const line of ['kv get a', '--json -e site kv get a']) t.equal(sectionOf(line), SECTIONS.kv)
  for (const line of ['', '--help', 'help kv', '-e kv init', '--timeout 5 kv', 'k'])
    t.equal(sectionOf(line), null, line)
})
