# The application of `bench clients` with redis-rb. ../mod.rs says what a driver does.

require "redis"

$stdout.sync = true
if ARGV.empty?
  puts Redis::VERSION
  exit
end
variant, key, *ports = ARGV
addresses = ports.map { |port| { host: "127.0.0.1", port: Integer(port) } }

case variant
when "sentinel-installed"
  client = Redis.new(url: "redis://mymaster", sentinels: addresses)
when "cluster-installed"
  client = Redis.new(cluster: addresses)
when "sentinel-recommended"
  client = Redis.new(url: "redis://mymaster", sentinels: addresses, timeout: 0.5, reconnect_attempts: 0)
when "cluster-recommended"
  connect = -> { Redis.new(cluster: addresses.shuffle, timeout: 0.5, reconnect_attempts: 0) }
end

1.step do |number|
  begin
    (client ||= connect.call).rpush(key, number)
    puts "ok #{number} #{Time.now.to_f}"
  rescue Redis::BaseError => e
    puts "error #{e.message}"
    if connect
      client&.close
      client = nil
    end
  end
  sleep 0.01
end
