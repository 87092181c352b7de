/** Bounds the traffic logs while no agent reads them: see agent/src/features/traffic/collect/collector.ts. */

/** The build imports njs's module under this name. */
declare const njsFs: {
  statSync(path: string): { size: number }
  writeFileSync(path: string, text: string): void
}

/** Empties each log that is too large. Its new first line tells the agent up to when requests are missing. */
function bound(r: NginxHTTPRequest): string {
  const words = (r.variables.rn_td as string).split(' ')
  for (let turn = 0; turn < 2; turn++) {
    const file = `${words[1]}/${turn}.log`
    try {
      if (njsFs.statSync(file).size > Number(words[0]))
        njsFs.writeFileSync(file, `#${Date.now()}\n`)
    } catch (error) {
      r.error(`raft-nginx: cannot limit the size of ${file}: ${error}`)
    }
  }
  return ''
}

export default { bound }
