# A worker and a producer of Sidekiq, which only run with Sentinel. tests/tests/product/job_queues.rs describes the arguments.
require 'sidekiq'

Redis.silence_deprecations = true

def append(variable, number) = File.write(ENV.fetch(variable), "#{number}\n", mode: 'a')

class RecordJob
  include Sidekiq::Worker

  def perform(number) = append('JOBS_DONE', number)
end

login = { username: ENV.fetch('JOBS_USER'), password: ENV.fetch('JOBS_PASSWORD') }
sentinels = ARGV[1].split(',').map { |port| { host: '127.0.0.1', port: port.to_i, **login } }
options = { url: 'redis://mymaster', sentinels: sentinels, **login }

if ARGV[0] == 'work'
  require 'sidekiq/cli'
  Sidekiq.configure_server { |config| config.redis = options }
  # Sidekiq insists on loading an application, which is this file.
  $LOADED_FEATURES << File.expand_path(__FILE__)
  Sidekiq::CLI.instance.tap { |cli| cli.parse(['-c', '2', '-r', File.expand_path(__FILE__)]) }.run
else
  Sidekiq.configure_client { |config| config.redis = options }
  (0..).each do |number|
    RecordJob.perform_async(number)
    append('JOBS_ACKNOWLEDGED', number)
  rescue StandardError => e
    warn "job #{number} was not acknowledged: #{e}"
  ensure
    sleep 0.2 # pace: The workers must be able to keep up.
  end
end
