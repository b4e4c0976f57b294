# A node for the tests. It evaluates the code that it reads, a line of base64 each.

defmodule Counter do
  use GenServer

  def start_link(n), do: GenServer.start_link(__MODULE__, n)
  def init(n), do: {:ok, n}

  def handle_call(:next, _, n), do: {:reply, n, n + 1}
  def handle_call({:echo, value}, _, n), do: {:reply, value, n}
  def handle_call({:inspect, value}, _, n), do: {:reply, inspect(value), n}
  def handle_call({:size, value}, _, n), do: {:reply, byte_size(value), n}
  def handle_call({:stop, reason}, _, n), do: {:stop, reason, n}
  def handle_call(:raise, _, _), do: raise(ArgumentError, "no such thing")
  def handle_call(:slow, from, n) do
    Process.send_after(self(), {:answer, from}, 300)
    {:noreply, n}
  end
  def handle_call({:start, module, arg}, _, n), do: {:reply, GenServer.start(module, arg), n}

  def handle_cast(:more, n), do: {:noreply, n + 1}

  def handle_info({:answer, from}, n) do
    GenServer.reply(from, :late)
    {:noreply, n}
  end
  def handle_info(_, n), do: {:noreply, n}
end

defmodule Evaluate do
  def main do
    {:ok, _} = GenServer.start(Counter, 0, name: :counter)
    IO.puts("up")
    loop()
  end

  def loop do
    case IO.read(:stdio, :line) do
      line when is_binary(line) ->
        answer =
          try do
            {value, _} = line |> String.trim() |> Base.decode64!() |> Code.eval_string()
            inspect(value, limit: :infinity, printable_limit: :infinity)
          catch
            kind, reason -> "** " <> inspect({kind, reason}, limit: :infinity)
          end

        IO.puts("=> " <> Base.encode64(answer))
        loop()

      _ ->
        System.halt(0)
    end
  end
end
