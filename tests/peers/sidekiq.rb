# Adds jobs to a Sidekiq queue while one worker processes them, and prints the jobs per second.
# Usage: ruby sidekiq.rb PORT JOBS. applications.py runs it.
require 'sidekiq'
require 'sidekiq/cli'

PORT, JOBS = ARGV.map { |argument| Integer(argument) }
CONCURRENCY = 50
COMPLETED = Queue.new

class EmptyJob
  include Sidekiq::Worker

  def perform(number) = COMPLETED.push(number)
end

def now = Process.clock_gettime(Process::CLOCK_MONOTONIC)

def measure
  start = now
  CONCURRENCY.times do |first|
    Thread.new { first.step(JOBS - 1, CONCURRENCY) { |number| EmptyJob.perform_async(number) } }
  end
  completed = Array.new(JOBS) { COMPLETED.pop }
  seconds = now - start
  abort 'a job ran twice' if completed.uniq.size < JOBS
  puts JOBS / seconds
  $stdout.flush
  # An orderly shutdown waits for each BRPOP to time out, which would add idle seconds to the servers' CPU time.
  exit!(0)
end

Thread.abort_on_exception = true
Redis.silence_deprecations = true
Sidekiq.logger = Sidekiq::Logger.new($stderr, level: :warn)
Sidekiq.configure_server do |config|
  # Each producer and each thread of the worker needs a connection, and Sidekiq needs a few for itself.
  config.redis = { url: "redis://127.0.0.1:#{PORT}", size: 2 * CONCURRENCY + 5 }
  config.on(:startup) { Thread.new { measure } }
end
# Sidekiq insists on loading an application, which is this file.
$LOADED_FEATURES << File.expand_path(__FILE__)
cli = Sidekiq::CLI.instance
cli.parse(['-e', 'production', '-c', CONCURRENCY.to_s, '-r', File.expand_path(__FILE__)])
cli.run
