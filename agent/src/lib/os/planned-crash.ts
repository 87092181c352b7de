/**
 * For crash tests of the companion and the compiler. `RAFT_NGINX_FAIL=structure:linked:kill@2` kills the companion when it
 * reaches the point `linked` for the second time.
 * @param text value of the variable; empty: no crash
 * @returns the function to call at each point, or what is wrong with the text
 */
export function plannedCrash<Point extends string>(
  text: string,
  owner: string,
  points: readonly Point[],
): ((point: Point) => void) | string {
  const [, of, name, count] = /^([a-z]+):([a-z]+):kill@([1-9][0-9]{0,8})$/.exec(text) ?? []
  if (text !== '' && (of !== owner || !points.some(point => point === name))) {
    return `RAFT_NGINX_FAIL: must be ${owner}:POINT:kill@N with a POINT of ${points.join(', ')}, not ${text}`
  }
  let reached = 0
  return point => {
    if (point === name && ++reached === Number(count)) process.kill(process.pid, 'SIGKILL')
  }
}
