# The application of `bench clients` with Perl's Redis.pm. ../mod.rs says what a driver does.

use v5.20;
use warnings;
use Redis;
use Time::HiRes qw(sleep time);

$| = 1;
$SIG{PIPE} = 'IGNORE';
if (!@ARGV) {
    say $Redis::VERSION;
    exit;
}
my ($variant, $key, @ports) = @ARGV;
my @addresses = map { "127.0.0.1:$_" } @ports;

my $client;
if ($variant eq 'sentinel-installed') {
    $client = Redis->new(sentinels => \@addresses, service => 'mymaster');
} else {
    $client = Redis->new(
        sentinels => \@addresses, service => 'mymaster', no_sentinels_list_update => 1,
        reconnect => 5, every => 50_000,
        cnx_timeout => 0.5, read_timeout => 0.5, write_timeout => 0.5,
    );
}

for (my $number = 1; ; $number++) {
    if (eval { $client->rpush($key, $number) }) {
        say "ok $number ", time;
    } else {
        say "error $@";
        eval { $client->connect } if $variant eq 'sentinel-recommended';
    }
    sleep 0.01;
}
