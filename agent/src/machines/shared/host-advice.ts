/** Advice that depends on how raft-nginx is installed. */
import { isInContainer } from '../../lib/os/container.ts'

/** How a host agrees to run state machines, in lower case. @param where such as `there` or `on node1` */
export function allowAdvice(where: string): string {
  return isInContainer()
    ? `set RAFT_NGINX_ALLOW_MACHINES=true ${where}, and create the container again`
    : `run ${where}: sudo raft-nginx host refresh --allow-machines`
}

/** How a host agrees to run machines without a sandbox, in lower case. */
export function noSandboxAdvice(): string {
  return isInContainer()
    ? 'set RAFT_NGINX_ALLOW_NO_SANDBOX=true there, and create the container again'
    : 'run there: sudo raft-nginx host refresh --allow-machines=without-sandbox'
}

/** Says how to be accepted as an operator of a host. It must follow a sentence that names the host. */
export function operatorAdvice(): string {
  const way = isInContainer() ? 'Run the command in its container' : 'Use sudo there'
  return `${way}, or set RAFT_NGINX_TOKEN`
}
