/** Replaces these globals in the agent's bundle. Node defines them as getters, so V8 looks them up anew at every use. */
export { Buffer } from 'node:buffer'
export { performance } from 'node:perf_hooks'
