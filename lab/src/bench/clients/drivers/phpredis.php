<?php
// The application of `bench clients` with PhpRedis. ../mod.rs says what a driver does.
// It connects anew after an error, as the next request to a PHP application would.

if ($argc == 1) {
    echo (new ReflectionExtension('redis'))->getVersion(), "\n";
    exit;
}
[, $variant, $key, $timeout_ms] = $argv;
$addresses = array_slice($argv, 4);
$context = [];
if (file_exists('password')) {
    $context = ['auth' => ['application', trim(file_get_contents('password'))], 'stream' => ['cafile' => 'ca.crt']];
    require './phpredis.php';
}

function server(string $address, float $timeout, array $context): Redis
{
    [$host, $port] = explode(':', $address);
    $client = new Redis();
    $client->connect($context ? "tls://$host" : $host, (int) $port, $timeout, null, 0, $timeout, $context);
    return $client;
}

function proxy(string $address, array $login): Redis
{
    $client = server($address, 0, []);
    $client->auth($login);
    return $client;
}

function master(array $addresses, float $timeout, array $context): Redis
{
    foreach ($addresses as $address) {
        try {
            $master = server($address, $timeout, $context)->rawCommand('SENTINEL', 'GET-MASTER-ADDR-BY-NAME', 'mymaster');
        } catch (RedisException) {
            continue;
        }
        if ($master) {
            return server(implode(':', $master), $timeout, $context);
        }
    }
    throw new RedisException('no Sentinel names a master');
}

function cluster(array $addresses, float $timeout, array $context): RedisCluster
{
    return new RedisCluster(null, $addresses, $timeout, $timeout, false, ...array_values($context));
}

for ($number = 1; ; $number++) {
    try {
        // A timeout of 0 is the library's default.
        $client ??= match ($variant) {
            'proxy' => proxy($addresses[0], $context['auth']),
            'sentinel-init', 'cluster-init' => redoubt_connect(),
            'sentinel-installed' => master($addresses, 0, $context),
            'sentinel-recommended' => master($addresses, $timeout_ms / 1000, $context),
            'vip-installed' => server($addresses[0], 0, $context),
            'vip-recommended' => server($addresses[0], $timeout_ms / 1000, $context),
            'cluster-installed' => cluster($addresses, 0, $context),
            'cluster-recommended' => cluster($addresses, $timeout_ms / 1000, $context),
        };
        if ($variant == 'proxy') {
            $counts = [$client->incr($key), $client->multi()->incr("$key:a")->incr("$key:b")->exec()];
            $counts === [$number, [$number, $number]] or throw new RedisException('counted ' . json_encode($counts));
        } else {
            $client->rPush($key, $number) or throw new RedisException((string) $client->getLastError());
        }
        printf("ok %d %.6F\n", $number, microtime(true));
    } catch (RedisException | RedisClusterException $error) {
        echo "error {$error->getMessage()}\n";
        $client = null;
    }
    usleep(10000);
}
