/*
 * usage: failover_client HOST:PORT
 *
 * A client of the official C library that writes once for each line of its standard input.
 * `tests/interop/failover.rs` sends the lines, and describes the answers.
 */
#include <stdatomic.h>
#include <stdio.h>
#include <zookeeper/zookeeper.h>

#define TIMEOUT_MS 30000

static atomic_int disconnections;

static void on_event(zhandle_t *handle, int type, int state, const char *path, void *context)
{
    if (type == ZOO_SESSION_EVENT && state == ZOO_CONNECTING_STATE)
        disconnections++;
}

int main(int argc, char **argv)
{
    char line[16];
    if (argc != 2)
        return 2;

    /* The library would log each failed attempt to reconnect. */
    zoo_set_debug_level(0);
    zhandle_t *handle = zookeeper_init(argv[1], on_event, TIMEOUT_MS, NULL, NULL, 0);
    if (zoo_create(handle, "/c", "", 0, &ZOO_OPEN_ACL_UNSAFE, 0, NULL, 0) != ZOK)
        return 1;

    while (fgets(line, sizeof line, stdin)) {
        struct Stat stat;
        if (is_unrecoverable(handle)) {
            zookeeper_close(handle);
            handle = zookeeper_init(argv[1], on_event, TIMEOUT_MS, NULL, NULL, 0);
        }
        int version = zoo_set2(handle, "/c", "", 0, -1, &stat) == ZOK ? stat.version : -1;
        printf("%d %d\n", version, disconnections);
        fflush(stdout);
    }
    return 0;
}
