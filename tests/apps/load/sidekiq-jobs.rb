# For failover.py: pushes numbered jobs through one node until stdin ends, and works them off through the other.
require_relative '../ruby/harness'
require 'sidekiq'
require 'sidekiq/api'
require 'sidekiq/launcher'

$stdout.sync = true
def say(*words) = $stdout.write("#{words.join(' ')}\n")

class CountJob
  include Sidekiq::Worker
  sidekiq_options queue: ID
  def perform(job) = say('worked', job)
end

# A worker that gives up on a BRPOP loses its job, on Redis too. A busy machine must not cause that.
Sidekiq.redis = { url: OTHER_URL, size: 9, network_timeout: 120 }
Sidekiq.logger.level = Logger::FATAL
Sidekiq.error_handlers << ->(error, _) { say 'error', error.message }
Sidekiq::Launcher.new(Sidekiq.options.merge!(queues: [ID], concurrency: 4, tag: ID)).run
client = Sidekiq::Client.new(ConnectionPool.new { Redis.new(url: URL) })
input = Thread.new { $stdin.read }
(0..).each do |job|
  break if input.join(0.002)

  client.push('class' => CountJob, 'args' => [job])
  say 'acknowledged', job
rescue Redis::BaseError => e
  say 'error', e.message
  sleep 0.05
end
say 'stopped', 0
sleep
