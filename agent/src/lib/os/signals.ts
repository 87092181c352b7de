/**
 * A service goes on after these signals from its first moment, also if they mean nothing to it. Without a listener, SIGHUP and SIGUSR2
 * would end it, and SIGUSR1 would make Node.js open its debugger to all users of the host.
 */
export const SURVIVED_SIGNALS = ['SIGHUP', 'SIGUSR1', 'SIGUSR2'] as const
