/* The application of `bench clients` with hiredis. ../mod.rs says what a driver does.
 * hiredis knows neither Sentinels nor clusters, so the application asks for the master after every error. */

#include <hiredis/hiredis.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/time.h>
#include <unistd.h>

static int timeout_ms;

static redisContext *connect_quickly(const char *host, int port) {
    struct timeval limit = {timeout_ms / 1000, timeout_ms % 1000 * 1000}, second = {1, 0};
    redisContext *client = redisConnectWithTimeout(host, port, timeout_ms < 1000 ? limit : second);
    if (client && !client->err) redisSetTimeout(client, limit);
    return client;
}

static redisContext *(*dial)(const char *host, int port);

static redisContext *master(char **addresses) {
    redisContext *client = NULL;
    for (; *addresses && !client; addresses++) {
        char host[64];
        int port;
        if (sscanf(*addresses, "%63[^:]:%d", host, &port) != 2) continue;
        redisContext *sentinel = dial(host, port);
        redisReply *reply = sentinel ? redisCommand(sentinel, "SENTINEL get-master-addr-by-name mymaster") : NULL;
        if (reply && reply->elements == 2) client = dial(reply->element[0]->str, atoi(reply->element[1]->str));
        freeReplyObject(reply);
        redisFree(sentinel);
    }
    return client;
}

static redisContext *proxy(const char *address) {
    char host[64], password[256];
    int port;
    FILE *file = fopen("password", "r");
    if (!file || fscanf(file, "%255s", password) != 1 || sscanf(address, "%63[^:]:%d", host, &port) != 2) exit(1);
    fclose(file);
    redisContext *client = redisConnect(host, port);
    if (client) freeReplyObject(redisCommand(client, "AUTH application %s", password));
    return client;
}

static int is_number(const redisReply *reply, int number) {
    return reply && reply->type == REDIS_REPLY_INTEGER && reply->integer == number;
}

/* Returns the reply to the first INCR, or NULL if a count is wrong. */
static redisReply *count(redisContext *client, const char *key, int number) {
    redisReply *reply = redisCommand(client, "INCR %s", key);
    freeReplyObject(redisCommand(client, "MULTI"));
    freeReplyObject(redisCommand(client, "INCR %s:a", key));
    freeReplyObject(redisCommand(client, "INCR %s:b", key));
    redisReply *both = redisCommand(client, "EXEC");
    int is_right = is_number(reply, number) && both && both->elements == 2 && is_number(both->element[0], number) &&
                   is_number(both->element[1], number);
    freeReplyObject(both);
    if (is_right) return reply;
    freeReplyObject(reply);
    return NULL;
}

int main(int argc, char **argv) {
    if (argc < 5) {
        printf("%d.%d.%d\n", HIREDIS_MAJOR, HIREDIS_MINOR, HIREDIS_PATCH);
        return 0;
    }
    timeout_ms = atoi(argv[3]);
    setlinebuf(stdout);
    signal(SIGPIPE, SIG_IGN);
    dial = strcmp(argv[1], "sentinel-installed") == 0 ? redisConnect : connect_quickly;
    int has_proxy = strcmp(argv[1], "proxy") == 0;
    redisContext *client = NULL;
    for (int number = 1;; number++) {
        if (!client) client = has_proxy ? proxy(argv[4]) : master(argv + 4);
        redisReply *reply = NULL;
        if (client && has_proxy) reply = count(client, argv[2], number);
        else if (client) reply = redisCommand(client, "RPUSH %s %d", argv[2], number);
        if (reply && reply->type == REDIS_REPLY_INTEGER) {
            struct timeval now;
            gettimeofday(&now, NULL);
            printf("ok %d %f\n", number, now.tv_sec + now.tv_usec / 1e6);
        } else {
            printf("error %s\n", reply ? reply->str : client ? client->errstr : "no Sentinel names a master");
            redisFree(client);
            client = NULL;
        }
        freeReplyObject(reply);
        usleep(10000);
    }
}
