# Job queue: Sidekiq's scheduled jobs, retries, dead jobs, and the figures of its dashboard.
require_relative 'harness'
require 'sidekiq'
require 'sidekiq/api'
require 'sidekiq/launcher'

Sidekiq.redis = { url: URL, size: 8 }
Sidekiq.logger.level = Logger::FATAL
DONE = Thread::Queue.new

class CheckedJob
  include Sidekiq::Worker
  sidekiq_options queue: ID
  def perform(number) = number.negative? ? raise('broken') : DONE << number
end

CheckedJob.perform_in(0.2, 1)
Sidekiq::Client.push_bulk('class' => CheckedJob, 'args' => [[2], [3]])
broken = CheckedJob.perform_async(-1)
Sidekiq::Launcher.new(Sidekiq.options.merge!(queues: [ID], concurrency: 2, tag: ID)).run
poller = Sidekiq::Scheduled::Poller.new
poller.enqueue || sleep(0.05) until DONE.size == 3
check 'results', Array.new(3) { DONE.pop }.sort, [1, 2, 3]
sleep 0.05 until (retried = Sidekiq::RetrySet.new.find_job(broken))
retried.kill
check 'dead', Sidekiq::DeadSet.new.find_job(broken)['error_message'], 'broken'
check 'queue size', Sidekiq::Stats.new.queues[ID], 0
check 'history', Sidekiq::Stats::History.new(3).processed.size, 3
shown = %w[redis_version uptime_in_days connected_clients used_memory_human used_memory_peak_human]
check 'missing INFO fields', shown - Sidekiq.redis_info.keys, []
