# The application of `bench clients` with redis-rb. ../mod.rs says what a driver does.

require "openssl"
require "redis"

$stdout.sync = true
if ARGV.empty?
  puts Redis::VERSION
  exit
end
variant, key, timeout_ms, *seeds = ARGV
timeout = Integer(timeout_ms) / 1000.0
addresses = seeds.map { |seed| seed.split(":") }.map { |host, port| { host: host, port: Integer(port) } }
login = File.exist?("password") ? { username: "application", password: File.read("password").strip } : {}
tls = login.empty? ? {} : { ssl: true, ssl_params: { ca_file: "ca.crt" } }
require "./redis_rb" if variant.end_with?("init")

case variant
when "proxy"
  client = Redis.new(**addresses.first, **login)
when "sentinel-init"
  client = RedoubtRedis.connect
when "cluster-init"
  connect = -> { RedoubtRedis.connect }
when "sentinel-installed"
  sentinels = addresses.map { |address| address.merge(login) }
  client = Redis.new(url: "redis://mymaster", sentinels: sentinels, **login, **tls)
when "cluster-installed"
  client = Redis.new(cluster: addresses, **login, **tls)
when "vip-installed"
  client = Redis.new(**addresses.first, **login, **tls)
when "vip-recommended"
  client = Redis.new(**addresses.first, **login, **tls, timeout: timeout, reconnect_attempts: 0)
when "sentinel-recommended"
  client = Redis.new(url: "redis://mymaster", sentinels: addresses, timeout: timeout, reconnect_attempts: 0)
when "cluster-recommended"
  connect = -> { Redis.new(cluster: addresses.shuffle, timeout: timeout, reconnect_attempts: 0) }
end

1.step do |number|
  begin
    if variant == "proxy"
      counts = [client.incr(key), *client.multi { |queue| ["a", "b"].each { |name| queue.incr("#{key}:#{name}") } }]
      raise Redis::BaseError, "write #{number} has counted #{counts}" if counts != [number] * 3
    else
      (client ||= connect.call).rpush(key, number)
    end
    puts "ok #{number} #{Time.now.to_f}"
  rescue Redis::BaseError, OpenSSL::SSL::SSLError, SystemCallError => e
    puts "error #{e.message}"
    if connect
      client&.close
      client = nil
    end
  end
  sleep 0.01
end
