<?php
// The application of `bench clients` with PhpRedis. ../mod.rs says what a driver does.
// It connects anew after an error, as the next request to a PHP application would.

if ($argc == 1) {
    echo (new ReflectionExtension('redis'))->getVersion(), "\n";
    exit;
}
[, $variant, $key] = $argv;
$addresses = array_map(fn ($port) => ['127.0.0.1', (int) $port], array_slice($argv, 3));

function master(array $addresses, float $timeout = 0.5): Redis
{
    foreach ($addresses as [$host, $port]) {
        try {
            $sentinel = version_compare(phpversion('redis'), '6', '<')
                ? new RedisSentinel($host, $port, $timeout, null, 0, $timeout)
                : new RedisSentinel(compact('host', 'port') + ['connectTimeout' => $timeout, 'readTimeout' => $timeout]);
            $master = $sentinel->getMasterAddrByName('mymaster');
        } catch (RedisException) {
            continue;
        }
        if ($master) {
            $client = new Redis();
            $client->connect($master[0], (int) $master[1], $timeout, null, 0, $timeout);
            return $client;
        }
    }
    throw new RedisException('no Sentinel names a master');
}

function cluster(array $addresses, float $timeout = 0.5): RedisCluster
{
    return new RedisCluster(null, array_map(fn ($each) => implode(':', $each), $addresses), $timeout, $timeout);
}

for ($number = 1; ; $number++) {
    try {
        // A timeout of 0 is the library's default.
        $client ??= match ($variant) {
            'sentinel-installed' => master($addresses, 0),
            'sentinel-recommended' => master($addresses),
            'cluster-installed' => cluster($addresses, 0),
            'cluster-recommended' => cluster($addresses),
        };
        $client->rPush($key, $number) or throw new RedisException((string) $client->getLastError());
        printf("ok %d %.6F\n", $number, microtime(true));
    } catch (RedisException | RedisClusterException $error) {
        echo "error {$error->getMessage()}\n";
        $client = null;
    }
    usleep(10000);
}
