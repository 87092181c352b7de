/*
 * A SQLite extension that interrupts a connection's statements after a deadline. The driver does not expose
 * sqlite3_interrupt, and builds SQLite without the progress handler. interrupt.ts loads both entry points.
 *
 * What must never happen: the thread touches a closed connection, or interrupts after interrupt_after(0) has returned.
 */
#include <pthread.h>
#include <poll.h>
#include <stdint.h>
#include <sys/timerfd.h>
#include <unistd.h>
#include "sqlite3ext.h"
SQLITE_EXTENSION_INIT1

/* SQLite forgets an interrupt that comes between two statements, so it is repeated. */
#define REPEAT_NS 20000000

/* Guards `target`, and the setting and reading of `timer`. */
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static sqlite3 *target;
static int timer = -1;

static void *interrupt_when_due(void *unused) {
  struct pollfd due = {.fd = timer, .events = POLLIN};
  for (;;) {
    uint64_t expirations;
    poll(&due, 1, -1);
    if (due.revents & POLLNVAL) return unused;
    pthread_mutex_lock(&lock);
    /* Setting the timer discards its expirations, so nothing is read if that has happened since the poll. */
    if (read(timer, &expirations, sizeof expirations) > 0 && target != NULL) sqlite3_interrupt(target);
    pthread_mutex_unlock(&lock);
  }
}

/* The SQL function interrupt_after(MILLISECONDS). 0 stops the timer. */
static void interrupt_after(sqlite3_context *context, int count, sqlite3_value **values) {
  int ms = sqlite3_value_int(values[0]);
  struct itimerspec times = {
    .it_value = {.tv_sec = ms / 1000, .tv_nsec = ms % 1000 * 1000000L},
    .it_interval = {.tv_nsec = REPEAT_NS},
  };
  pthread_mutex_lock(&lock);
  if (timerfd_settime(timer, 0, &times, NULL) != 0) sqlite3_result_error(context, "the timer cannot be set", -1);
  pthread_mutex_unlock(&lock);
}

static void forget_target(void *db) {
  pthread_mutex_lock(&lock);
  if (target == db) target = NULL;
  pthread_mutex_unlock(&lock);
}

/* Starts the thread, and gives this connection the SQL function. Load it once in a process. */
int interrupt_control(sqlite3 *db, char **error, const sqlite3_api_routines *api) {
  SQLITE_EXTENSION_INIT2(api);
  pthread_t thread;
  timer = timerfd_create(CLOCK_MONOTONIC, TFD_NONBLOCK | TFD_CLOEXEC);
  if (timer < 0 || pthread_create(&thread, NULL, interrupt_when_due, NULL) != 0) {
    *error = sqlite3_mprintf("its timer cannot be started");
    return SQLITE_ERROR;
  }
  /* The thread needs this library even if the function cannot be created. Preparing its call then fails. */
  sqlite3_create_function(db, "interrupt_after", 1, SQLITE_UTF8, NULL, interrupt_after, NULL, NULL);
  return SQLITE_OK_LOAD_PERMANENTLY;
}

/* Makes this connection the one that is interrupted, until it closes. */
int interrupt_target(sqlite3 *db, char **error, const sqlite3_api_routines *api) {
  SQLITE_EXTENSION_INIT2(api);
  int status = sqlite3_set_clientdata(db, "interrupt_target", db, forget_target);
  if (status != SQLITE_OK) return status;
  pthread_mutex_lock(&lock);
  target = db;
  pthread_mutex_unlock(&lock);
  return SQLITE_OK;
}
