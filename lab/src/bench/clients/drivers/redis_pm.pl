# The application of `bench clients` with Perl's Redis.pm. ../mod.rs says what a driver does.

use v5.20;
use warnings;
use List::Util qw(min);
use Redis;
use Time::HiRes qw(sleep time);

$| = 1;
$SIG{PIPE} = 'IGNORE';
if (!@ARGV) {
    say $Redis::VERSION;
    exit;
}
my ($variant, $key, $timeout_ms, @addresses) = @ARGV;
my $timeout = $timeout_ms / 1000;

my $client;
if ($variant eq 'proxy') {
    open my $file, '<', 'password' or die "password: $!";
    chomp(my $password = <$file>);
    $client = Redis->new(server => $addresses[0], on_connect => sub { $_[0]->auth('application', $password) });
} elsif ($variant eq 'sentinel-installed') {
    $client = Redis->new(sentinels => \@addresses, service => 'mymaster');
} else {
    $client = Redis->new(
        sentinels => \@addresses, service => 'mymaster', no_sentinels_list_update => 1,
        reconnect => 5, every => 50_000,
        cnx_timeout => min($timeout, 1), read_timeout => $timeout, write_timeout => $timeout,
    );
}

sub count {
    my ($number) = @_;
    my $count = $client->incr($key);
    $client->multi;
    $client->incr("$key:$_") for qw(a b);
    my $counts = join ' ', $count, $client->exec;
    $counts eq "$number $number $number" or die "write $number has counted $counts";
}

for (my $number = 1; ; $number++) {
    if (eval { $variant eq 'proxy' ? count($number) : $client->rpush($key, $number) }) {
        say "ok $number ", time;
    } else {
        say "error $@";
        eval { $client->connect } if $variant eq 'sentinel-recommended';
    }
    sleep 0.01;
}
