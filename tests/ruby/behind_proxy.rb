# Sidekiq with its default settings, for proxy/libraries.rs: behind_proxy.rb PORT

require "sidekiq"

# Sidekiq 6.4 would warn at each job.
Redis.silence_deprecations = true if defined?(Redis.silence_deprecations)

# Notes that it has run.
class Note
  include Sidekiq::Worker

  def perform(number) = Sidekiq.redis { |client| client.rpush("done:sidekiq", number) }
end

def wait_until_done(count)
  deadline = Time.now + 120
  sleep 0.1 while Sidekiq.redis { |client| client.llen("done:sidekiq") } < count && Time.now < deadline
end

# The worker loads this file too.
return if Sidekiq.server?

ENV["REDIS_URL"] = "redis://127.0.0.1:#{ARGV[0]}"
$stdout.sync = true
worker = spawn(RbConfig.ruby, "-rsidekiq/cli", "-e", "Sidekiq::CLI.instance.tap(&:parse).run", "--", "-r", __FILE__, out: File::NULL)
jobs = 0
begin
  reader = Thread.new { $stdin.read }
  while reader.alive?
    Note.perform_async(jobs)
    jobs += 1
    wait_until_done([jobs - 5, 1].max)
    puts "ready" if jobs == 1
    sleep 0.02
  end
  wait_until_done(jobs)
ensure
  Process.kill("TERM", worker)
  Process.wait(worker)
end
done = Sidekiq.redis { |client| client.lrange("done:sidekiq", 0, -1) }.map(&:to_i).sort
abort "Sidekiq has done #{done.size} of #{jobs} jobs" if done != Array(0...jobs)
puts "sidekiq #{Sidekiq::VERSION}: #{jobs} jobs"
